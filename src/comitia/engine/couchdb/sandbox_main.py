"""The main program of a sandbox: it evaluates selectors, and JavaScript with QuickJS."""

from __future__ import annotations

import contextlib
import json
import os
import resource
import signal
import sys
from collections.abc import Callable, Iterator
from functools import lru_cache
from multiprocessing.connection import Connection
from typing import Any, Final

import msgspec

from comitia.engine.couchdb.sandbox import LIMIT_S, PROCESS_BYTES, Task
from comitia.system.memory_limit import trim_heap
from comitia.system.process_usage import resident_bytes
from comitia.wire.couchdb.errors import CouchError
from comitia.wire.couchdb.selectors import compile_selector

MEMORY_BYTES: Final = 32 << 20
"""The memory of a design document's functions, besides that for their arguments."""
EXPANSION: Final = 48
"""Parsed JSON and its copies take at most this many times the bytes of the text."""

# What CouchDB offers to the functions of a design document, and the way to call one of them.
RUNTIME: Final = r"""
var isArray = Array.isArray, toJSON = JSON.stringify, log = () => {};
var sum = values => values.reduce((a, b) => a + b, 0);
(designText, pathText) => {
  const design = JSON.parse(designText), modules = new Map();
  const at = path => path.reduce((value, name) => value?.[name], design);
  const requireFrom = directory => name => {
    const path = name.startsWith('.') ? [...directory] : [];
    for (const part of name.split('/')) {
      if (part === '..') path.pop();
      else if (part !== '.') path.push(part);
    }
    const id = path.join('/');
    if (!modules.has(id)) {
      if (typeof at(path) !== 'string') throw new Error(`invalid require path: ${name}`);
      const module = {id, exports: {}};
      modules.set(id, module);
      new Function('module', 'exports', 'require', at(path))(
        module, module.exports, requireFrom(path.slice(0, -1)));
    }
    return modules.get(id).exports;
  };
  globalThis.require = requireFrom([]);
  const compiled = (0, eval)(`(${at(JSON.parse(pathText)).replace(/[;\s]+$/, '')}\n)`);
  if (typeof compiled !== 'function') throw new Error('the expression is no function');
  return text => {
    try {
      return JSON.stringify({result: !!compiled.apply(design, JSON.parse(text))});
    } catch (error) {
      const word = ['forbidden', 'unauthorized'].find(word => error?.[word] !== undefined);
      const cause = word ? error[word] : error;
      const plain = typeof cause === 'string' || cause instanceof Error;
      const reason = (plain ? String(cause) : String(JSON.stringify(cause))).toWellFormed();
      return JSON.stringify({word, reason});
    }
  };
}
"""


@lru_cache(maxsize=32)
def _compile(db: int, design: bytes, path: str) -> tuple[Any, Any]:
    """Return a new context and, in it, the function at `path` of a design document."""
    import quickjs

    context = quickjs.Context()
    context.set_memory_limit(MEMORY_BYTES + 16 * len(design))
    try:
        return context, context.eval(RUNTIME)(design.decode(), path)
    except quickjs.JSException as error:
        reason = f"Compilation of {path} failed: {str(error).splitlines()[0]}"
        raise CouchError(400, "compilation_error", reason) from None


def _function(task: Task) -> Callable[[bytes], Any]:
    if task.kind == "select":
        matches = compile_selector(msgspec.json.decode(task.source))
        return lambda text: matches(msgspec.json.decode(text))
    import quickjs

    context, function = _compile(task.db, task.source, json.dumps(task.path))

    def call(arguments: bytes) -> Any:
        if task.kind == "compile":
            return None
        context.set_memory_limit(MEMORY_BYTES + 16 * (len(task.source) + len(arguments)))
        try:
            outcome = json.loads(function(arguments.decode()))
        except (quickjs.JSException, MemoryError) as error:
            outcome = {"reason": str(error)}
        if "result" in outcome:
            return outcome["result"] if task.kind == "filter" else None
        if task.kind == "validate" and (word := outcome.get("word")):
            return 403 if word == "forbidden" else 401, word, outcome["reason"]
        _compile.cache_clear()  # the context may be out of memory
        raise CouchError(500, "javascript_error", f"{'.'.join(task.path)}: {outcome['reason']}")

    return call


def _limited(function: Callable[[Any], Any], argument: Any) -> Any:
    """Call `function`.  The signal ends this process, whatever code it runs then.

    The limit counts processor time, so that a busy machine does not fail a good function.
    """
    signal.setitimer(signal.ITIMER_PROF, LIMIT_S)
    try:
        return function(argument)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


@contextlib.contextmanager
def _memory_for(task: Task) -> Iterator[None]:
    """Limit the memory of this process during `task`; only Linux enforces such a limit."""
    if sys.platform != "linux":
        yield
        return
    if resident_bytes(os.getpid()) > PROCESS_BYTES // 2:  # other functions have kept that
        _compile.cache_clear()
        trim_heap()
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    sizes = [0, *map(len, task.calls)]
    limit = PROCESS_BYTES + sum(sizes) + EXPANSION * (len(task.source) + max(sizes))
    if soft == resource.RLIM_INFINITY or limit < soft:
        resource.setrlimit(resource.RLIMIT_DATA, (limit, hard))
    try:
        yield
    except MemoryError:
        raise CouchError(500, "out_of_memory", "a function or a $regex needs too much") from None
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))


def main() -> None:
    """Answer the tasks that arrive on the socket at standard input, until it closes."""
    engine = Connection(0)
    with contextlib.suppress(EOFError, ConnectionError):
        while True:
            task = msgspec.msgpack.decode(engine.recv_bytes(), type=Task)
            answer: tuple[Any, Any]
            try:
                with _memory_for(task):
                    function = _limited(_function, task)
                    answer = None, [_limited(function, call) for call in task.calls]
                    del function  # only the cache may keep its context
            except CouchError as error:
                answer = error.args, None
            engine.send_bytes(msgspec.msgpack.encode(answer))


if __name__ == "__main__":
    main()
