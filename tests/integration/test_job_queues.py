"""Third-party job queues on Redis streams finish their jobs while the leader is killed."""

from __future__ import annotations

import json
import operator
import shutil
import subprocess
from contextlib import suppress
from functools import partial

import pytest
import redis
from test_frameworks import cluster, patiently, port

__all__ = ["cluster", "port"]

pytestmark = pytest.mark.slow


def test_jobs_of_rq_are_done(port: int) -> None:
    rq = pytest.importorskip("rq")
    connection = redis.Redis(port=port)
    queue = rq.Queue("jobs", connection=connection)

    def add(number: int) -> object:
        return queue.enqueue(operator.mul, 2, number, job_id=f"{number}", result_ttl=500)

    jobs = [patiently(partial(add, number)) for number in range(50)]

    def work() -> bool:
        with suppress(redis.RedisError):
            rq.SimpleWorker([queue], connection=connection).work(burst=True, logging_level="ERROR")
        return all(job.is_finished for job in jobs)

    patiently(work)
    assert [job.return_value() for job in jobs] == [2 * number for number in range(50)]


BULLMQ = """
const { Queue, QueueEvents, Worker } = require("bullmq");
const connection = { host: "127.0.0.1", port: +process.argv[1], maxRetriesPerRequest: null };
const queue = new Queue("jobs", { connection }), events = new QueueEvents("jobs", { connection });
const worker = new Worker("jobs", async (job) => 2 * job.data.number, { connection });
const results = {}, known = /CLUSTERDOWN|UNKNOWN/;
const pause = () => new Promise((done) => setTimeout(done, 20));
for (const each of [queue, events, worker]) {
  each.on("error", (error) => { if (!known.test(error.message)) throw error; });
}
events.on("completed", ({ jobId, returnvalue }) => { results[jobId.slice(1)] = +returnvalue; });
(async () => {
  for (let number = 0; number < 50; number++) {
    for (let added = false; !added; await pause()) {
      try {
        await queue.add("double", { number }, { jobId: `n${number}` });
        added = true;
      } catch (error) {
        if (!known.test(error.message)) throw error;
      }
    }
  }
  while (Object.keys(results).length < 50) {
    await pause();
    try { // events from before a new connection are not told: it asks for those from now on
      for (const job of await queue.getCompleted(0, 50)) results[job.id.slice(1)] = job.returnvalue;
    } catch (error) {
      if (!known.test(error.message)) throw error;
    }
  }
  console.log(JSON.stringify(results));
  process.exit(0);
})();
"""


def test_jobs_of_bullmq_are_done(port: int) -> None:
    if shutil.which("node") is None:
        pytest.skip("node is not installed")
    if subprocess.run(["node", "-e", "require('bullmq')"], capture_output=True).returncode:
        pytest.skip("npm install bullmq, and NODE_PATH to where it is")
    done = subprocess.run(
        ["node", "-e", BULLMQ, str(port)], capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {f"{number}": 2 * number for number in range(50)}
