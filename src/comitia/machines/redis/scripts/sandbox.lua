-- The environment of scripts: the globals of redis-server 7.0, made safe for replication.
--
-- Every member runs every script, so nothing here may depend on the process: no addresses, no state
-- of the garbage collector, no order that follows from addresses.  And nothing may outlast a
-- script: a restarted member would not have it.  So scripts see the libraries through empty
-- read-only proxies, which not even `rawset` or `table.insert` can change.
--
-- Called once, with the Python functions that scripts may use, the limits, and the libraries that
-- are written in Lua: see `engine.py`.

local python, limits, json, msgpack, patterns, writers = ...
local invoke, emit, framed, kilobytes = python.invoke, python.emit, python.framed, python.kilobytes

local assert, error, getmetatable, ipairs, loadstring, next, pairs, pcall, rawequal, rawget, rawset,
  select, setfenv, setmetatable, tonumber, tostring, type, unpack, xpcall =
  assert, error, getmetatable, ipairs, loadstring, next, pairs, pcall, rawequal, rawget, rawset,
  select, setfenv, setmetatable, tonumber, tostring, type, unpack, xpcall
local collectgarbage, getinfo, sethook = collectgarbage, debug.getinfo, debug.sethook
local coroutine, math, string, table = coroutine, math, string, table
local byte, dump, find, format, rep =
  string.byte, string.dump, string.find, string.format, string.rep
local concat, insert = table.concat, table.insert

-- Character classes must be those of ASCII on every member, whatever its locale is.  Both locales
-- ensure that; the first also lets Python go on reading text as UTF-8.
if not os.setlocale("C.UTF-8", "ctype") then os.setlocale("C", "ctype") end

-- Limits --------------------------------------------------------------------------------------

local EVERY = 10000 -- instructions between two checks of the limits
local steps = 0     -- instructions that the current script has executed
local over = nil    -- the reason why the script is being aborted

local function is_ours(at)
  return at and (at.source == "@sandbox" or at.source == "@library" or at.what == "tail")
end

local function look()
  steps = steps + EVERY
  if over == nil then
    if steps > limits.steps then
      over = limits.too_long
    elseif kilobytes("count") > limits.kilobytes then -- see `LuaEngine._kilobytes`
      collectgarbage()
      if collectgarbage("count") > limits.kilobytes then over = limits.too_large end
    end
    if over == nil then return end
  end
  -- From now on every instruction fails, or a `pcall` in a loop could run for ever.  Only the code
  -- of this file continues: it is short, and ends the script.
  sethook(look, "", 1)
  if getinfo(2, "S").source ~= "@sandbox" then error(over, 0) end
end

local function stop(why)
  over = over or why
  sethook(look, "", 1)
end

-- Names -----------------------------------------------------------------------------------------

-- Tables and functions are printed with a serial number instead of their address.
local null = newproxy(false) -- the value of JSON's null
local names, named = {}, 0

local function name_of(value)
  if value == null then return "userdata: (nil)" end
  if names[value] == nil then
    named = named + 1
    names[value] = format("%s: 0x%014x", type(value), named * 32)
  end
  return names[value]
end

local PLAIN = {string = true, number = true, boolean = true, ["nil"] = true}

local function shown_as(value)
  if PLAIN[type(value)] then return tostring(value) end
  local meta = getmetatable(value)
  if type(meta) == "table" and rawget(meta, "__tostring") then return tostring(value) end
  return name_of(value)
end

-- Errors --------------------------------------------------------------------------------------

local OUT_OF_MEMORY = "not enough memory"

-- Add the position of an error as redis-server does: the script's line, not a library's.
local function blame(err)
  local level = 2
  local at = getinfo(level, "Sl")
  if at and at.what == "C" then
    level = level + 1
    at = getinfo(level, "Sl")
  end
  while is_ours(at) do
    level = level + 1
    at = getinfo(level, "Sl")
  end
  if type(err) ~= "table" then
    err = {err = "ERR " .. shown_as(err)}
  end
  if at then
    err.source, err.line = at.source, at.currentline
  end
  return err
end

local function fail(text)
  error({err = text}, 0)
end

-- Raise `text` as an error at the line of the script that called into the sandbox.
local function raise(text)
  local level = 2
  local at = getinfo(level, "S")
  while is_ours(at) do
    level = level + 1
    at = getinfo(level, "S")
  end
  error(text, level)
end

local function expected(position, name, want, got)
  raise(format("bad argument #%d to '%s' (%s expected, got %s)", position, name, want, type(got)))
end

-- Convert argument `position` of function `name` to an integer, as C does.
local function whole(value, position, name)
  local number = tonumber(value)
  if number == nil then expected(position, name, "number", value) end
  if number ~= number or number < -2147483648 or number >= 2147483648 then return -2147483648 end
  return number < 0 and math.ceil(number) or math.floor(number)
end

-- Tables that cannot be written ---------------------------------------------------------------

local READONLY = "Attempt to modify a readonly table"
local real = {} -- the real table behind each read-only proxy

local function refuse()
  error(READONLY, 2)
end

local function protected(contents, missing)
  local stand_in = {}
  real[stand_in] = contents
  if missing then setmetatable(contents, {__index = missing}) end
  return setmetatable(stand_in, {__index = contents, __newindex = refuse})
end

-- Order -----------------------------------------------------------------------------------------

-- A key that is a table or a function is hashed by address, which can reorder all other keys.
local ORDERLY = {string = true, number = true, boolean = true}

local function orderly(t)
  for key in next, t do
    if not ORDERLY[type(key)] then
      error("no order that all members share: a key is a " .. type(key), 3)
    end
  end
  return t
end

-- Globals -----------------------------------------------------------------------------------------

local inside = {} -- the globals that library functions see: filled below
local guard = protected({}) -- the metatable that scripts see for the globals

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, ipairs = ipairs, rawequal = rawequal,
  select = select, tonumber = tonumber, type = type, unpack = unpack,
}

function globals.collectgarbage(option)
  return 0
end

function globals.gcinfo()
  return 0, 0
end

function globals.getmetatable(value)
  if value == globals._G or value == inside._G then return guard end
  if real[value] then return nil end
  return getmetatable(value)
end

function globals.setmetatable(t, meta)
  if real[t] then error(READONLY, 0) end
  if type(t) ~= "table" then expected(1, "setmetatable", "table", t) end
  if type(meta) == "table" and rawget(meta, "__mode") ~= nil then
    error("weak tables are not supported: members collect garbage at different times", 2)
  end
  return setmetatable(t, meta)
end

function globals.rawget(t, key)
  if type(t) ~= "table" then expected(1, "rawget", "table", t) end
  return rawget(real[t] or t, key)
end

function globals.rawset(t, key, value)
  if type(t) ~= "table" then expected(1, "rawset", "table", t) end
  if real[t] then error(READONLY, 0) end
  return rawset(t, key, value)
end

function globals.next(t, key)
  if type(t) ~= "table" then expected(1, "next", "table", t) end
  t = real[t] or t
  if key == nil then orderly(t) end
  return next(t, key)
end

function globals.pairs(t)
  if type(t) ~= "table" then expected(1, "pairs", "table", t) end
  return next, orderly(real[t] or t), nil
end

function globals.tostring(...)
  local value = ...
  if select("#", ...) == 0 then error("bad argument #1 to 'tostring' (value expected)", 2) end
  return shown_as(value)
end

local function returned(ok, err, ...)
  if ok then return ok, err, ... end
  if err == OUT_OF_MEMORY then stop(limits.too_large) end
  if type(err) == "table" then
    local text = err.err
    if type(text) == "string" or type(text) == "number" then return false, text end
  end
  return false, err
end

function globals.pcall(...)
  return returned(pcall(...))
end

function globals.xpcall(f, handler)
  local function caught(ok, err, ...)
    if err == OUT_OF_MEMORY and not ok then stop(limits.too_large) end
    return ok, err, ...
  end
  return caught(xpcall(f, handler))
end

-- Bytecode is refused: unverified bytecode could corrupt the process.
function globals.loadstring(text, name)
  if type(text) == "number" then text = tostring(text) end
  if type(text) ~= "string" then expected(1, "loadstring", "string", text) end
  if byte(text) == 27 then return nil, "bytecode is not supported" end
  local f, err = loadstring(text, name or text)
  if f == nil then return nil, err end
  return setfenv(f, globals._G)
end

function globals.load(f, name)
  if type(f) ~= "function" then expected(1, "load", "function", f) end
  local pieces = {}
  while true do
    local piece = f()
    if piece == nil or piece == "" then break end
    if type(piece) ~= "string" then return nil, "reader function must return a string" end
    pieces[#pieces + 1] = piece
  end
  return globals.loadstring(concat(pieces), name or "=(load)")
end

-- Libraries ---------------------------------------------------------------------------------------

local function copied(library)
  local copy = {}
  for name, value in next, library do copy[name] = value end
  return copy
end

local strings, tables, maths, threads =
  copied(string), copied(table), copied(math), copied(coroutine)

local LONGEST = limits.longest
local TOO_LONG_A_STRING = "resulting string too large"

function strings.rep(text, count)
  if type(text) ~= "string" and type(text) ~= "number" then expected(1, "rep", "string", text) end
  count = whole(count, 2, "rep")
  if #tostring(text) * count > LONGEST then error(TOO_LONG_A_STRING, 2) end
  return rep(text, count)
end

local bounded, begin_matching, patterns_level_7 = patterns(raise, expected, whole, limits)
for name, value in next, bounded do strings[name] = value end
strings.gfind = strings.gmatch

function tables.insert(t, ...)
  if real[t] then error(READONLY, 0) end
  if type(t) ~= "table" then expected(1, "insert", "table", t) end
  local count = select("#", ...)
  if count < 1 or count > 2 then raise("wrong number of arguments to 'insert'") end
  if count == 2 and not tonumber((...)) then expected(2, "insert", "number", (...)) end
  return insert(t, ...)
end

function tables.foreach(t, f)
  if type(t) ~= "table" then expected(1, "foreach", "table", t) end
  return table.foreach(orderly(real[t] or t), f)
end

function maths.random(...)
  local count, low, high = select("#", ...), ...
  local drawn = python.random() / 2147483647
  if count == 0 then return drawn end
  if count > 2 then raise("wrong number of arguments") end
  low = whole(low, 1, "random")
  high = count == 2 and whole(high, 2, "random")
  if not high then low, high = 1, low end
  if low > high then raise(format("bad argument #%d to 'random' (interval is empty)", count)) end
  return math.floor(drawn * (high - low + 1)) + low
end

function maths.randomseed(seed)
  python.randomseed(whole(seed, 1, "randomseed"))
end

-- Hooks are per coroutine, so each new one needs the hook that counts instructions.
function threads.create(f)
  local thread = coroutine.create(f)
  sethook(thread, look, "", EVERY)
  return thread
end

function threads.wrap(f)
  local thread = threads.create(f)
  local function resumed(ok, ...)
    if ok then return ... end
    error((...), 0)
  end
  return function(...) return resumed(coroutine.resume(thread, ...)) end
end

local json_settings = {changed = false}
local cjson, forget_settings, all_settings, hasten_json, forget_json = json(raise, null, json_settings)
local cmsgpack, hasten_msgpack, forget_msgpack = msgpack(raise, orderly, python.as_float, python.from_float)

-- Pass on the results of a Python function, or raise its error, which follows a nil.
local function given(first, ...)
  if first == nil then raise((...)) end
  return first, ...
end

local struct, bit = {}, {}

function struct.pack(...) return (given(python.pack(...))) end
function struct.size(...) return (given(python.size(...))) end
function struct.unpack(...) return given(python.unpack(...)) end

for position = 1, #python.bits do
  local name = python.bits[position]
  bit[name] = function(...) return (given(python.bit(name, ...))) end
end

-- redis -----------------------------------------------------------------------------------------

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = limits.version, REDIS_VERSION_NUM = limits.version_number,
}

local SLICE, direct, check_result = 4000, 4000, nil -- values that fit on the stack; see level 4
local resp = 2 -- the RESP version that the current script has chosen

-- Python returns a reply alone, or a text with one of these codes.
local STATUS, FAILED, REFUSED, STOPPED = 1, 2, 3, 4

local function shown(value, kind)
  if kind == nil then return value end
  if kind == STATUS then return {ok = value} end
  if kind == STOPPED then
    stop(value)
    error(value, 0)
  end
  return {err = value, ignore_error_stats_update = kind == FAILED or nil}
end

-- Pass the arguments in a table, since they would not fit on the stack twice.
local function invoke_many(...)
  local count, all = select("#", ...), {...}
  for position = 1, count do
    if all[position] == nil then all[position] = false end
  end
  return python.invoke_many(all)
end

function redis.call(...)
  local value, kind = (select("#", ...) < direct and invoke or invoke_many)(...)
  if kind == nil then return value end
  if kind == STATUS then return {ok = value} end
  error(shown(value, kind), 0)
end

function redis.pcall(...)
  return shown((select("#", ...) < direct and invoke or invoke_many)(...))
end

function redis.error_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then
    return {err = "ERR wrong number or type of arguments"}
  end
  text = text:match("^%-?(.*)$")
  return {err = find(text, " ", 1, true) and text or "ERR " .. text}
end

function redis.status_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then
    return {err = "ERR wrong number or type of arguments"}
  end
  return {ok = text}
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then fail("ERR wrong number of arguments") end
  local text = ...
  if type(text) == "number" then text = tostring(text) end
  return python.sha1hex(type(text) == "string" and text or "")
end

function redis.log(level, ...)
  if select("#", ...) == 0 then fail("ERR redis.log() requires two arguments or more.") end
  if not tonumber(level) then fail("ERR First argument must be a number (log level).") end
  level = tonumber(level)
  if level < 0 or level >= 4 then fail("ERR Invalid debug level.") end
  local words = {}
  for position = 1, select("#", ...) do
    local word = select(position, ...)
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  python.log(level, concat(words, " "))
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then fail("ERR redis.setresp() requires one argument.") end
  local version = tonumber((...))
  if version ~= 2 and version ~= 3 then fail("ERR RESP version must be 2 or 3.") end
  resp = version
  python.setresp(version)
end

-- Whole scripts are replicated: there is nothing to choose.
function redis.set_repl(...)
  if select("#", ...) ~= 1 then fail("ERR redis.set_repl() requires two arguments.") end
  local flags = tonumber((...))
  if not flags or flags < 0 or flags > 3 then
    fail("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

function redis.replicate_commands()
  return true
end

-- At feature level 1 this allows every known command; `check_command` replaces it at level 2.
function redis.acl_check_cmd(...)
  local name = ...
  if select("#", ...) == 0 then
    fail("ERR Please specify at least one argument for this redis lib call")
  elseif type(name) ~= "string" and type(name) ~= "number" then
    fail("ERR Lua redis lib command arguments must be strings or integers")
  elseif not python.knows(tostring(name)) then
    fail("ERR Invalid command passed to redis.acl_check_cmd()")
  end
  return true
end

function redis.breakpoint()
  return false
end

function redis.debug() end

-- What a script returns -----------------------------------------------------------------------

local DEEPEST = limits.deepest
local ARRAY, MAP, SET, ERROR, OK, DOUBLE, BIG, VERBATIM, TRUE, FALSE =
  1, 2, 3, 4, 5, 6, 7, 8, 9, 10

-- Flatten `value` into `out`: plain values as they are, others as `true`, a type code and contents.
local function write(out, value, depth)
  local kind, n = type(value), #out
  if n > limits.elements then error(limits.too_large, 0) end
  if kind == "string" or kind == "number" then
    out[n + 1] = value
  elseif kind == "boolean" and resp == 3 then
    out[n + 1], out[n + 2] = true, value and TRUE or FALSE
  elseif value == true then
    out[n + 1] = 1
  elseif kind ~= "table" then
    out[n + 1] = false
  elseif depth > DEEPEST then
    out[n + 1], out[n + 2], out[n + 3] = true, ERROR, "ERR reached lua stack limit"
  else
    value = real[value] or value
    local err, ok, double = rawget(value, "err"), rawget(value, "ok"), rawget(value, "double")
    if type(err) == "string" then
      out[n + 1], out[n + 2], out[n + 3] = true, ERROR, err
      return
    elseif type(ok) == "string" then
      out[n + 1], out[n + 2], out[n + 3] = true, OK, ok
      return
    elseif type(double) == "number" then
      out[n + 1], out[n + 2], out[n + 3] = true, DOUBLE, double
      return
    end
    local big, verbatim = rawget(value, "big_number"), rawget(value, "verbatim_string")
    if type(big) == "string" then
      out[n + 1], out[n + 2], out[n + 3] = true, BIG, big
      return
    elseif type(verbatim) == "table" then
      local form, text = rawget(verbatim, "format"), rawget(verbatim, "string")
      if type(form) == "string" and type(text) == "string" then
        out[n + 1], out[n + 2], out[n + 3], out[n + 4] = true, VERBATIM, form, text
        return
      end
    end
    out[n + 1] = true
    local map, set, count = rawget(value, "map"), rawget(value, "set"), 0
    if type(map) == "table" then
      out[n + 2], out[n + 3] = MAP, 0
      for key, each in next, orderly(map) do
        write(out, key, depth + 1)
        write(out, each, depth + 1)
        count = count + 1
      end
    elseif type(set) == "table" then
      out[n + 2], out[n + 3] = SET, 0
      for key in next, orderly(set) do
        write(out, key, depth + 1)
        count = count + 1
      end
    else
      out[n + 2], out[n + 3] = ARRAY, 0
      while true do
        local each = rawget(value, count + 1)
        if each == nil then break end
        write(out, each, depth + 1)
        count = count + 1
      end
    end
    out[n + 3] = count
  end
end

local function answer(value)
  local out = {}
  write(out, value, 1)
  if check_result then check_result(out) end
  local first = 1
  while #out - first >= SLICE do
    emit(unpack(out, first, first + SLICE - 1))
    first = first + SLICE
  end
  return out[first], unpack(out, first + 1)
end

-- Running -----------------------------------------------------------------------------------------
local function begin()
  steps, resp, over = 0, 2, nil
  begin_matching()
  if json_settings.changed then forget_settings() end
  if named > 0 then names, named = {}, 0 end
  sethook(look, "", EVERY) -- last, so that every member counts the same instructions
end

-- Return the reason why the current script was aborted, if it was.
local function ended(ok, result)
  if over == nil and (ok or result ~= OUT_OF_MEMORY) then return nil end
  local why = over or limits.too_large
  sethook()
  over = nil
  collectgarbage()
  return why
end

-- Return a flattened result, or the error that occurred while it was flattened.
local function written(ok, ...)
  if ok then return ... end
  local err = shown_as((...))
  return true, ERROR, err == limits.too_large and err or "ERR " .. err
end

local function finished(ok, result, name)
  local why = ended(ok, result)
  if why then return true, ERROR, why end
  if ok then
    local kind = type(result)
    if kind == "string" or kind == "number" then return result end
    return written(pcall(answer, result))
  end
  if type(result) ~= "table" then return true, ERROR, "ERR " .. shown_as(result) end
  local text, source, line = rawget(result, "err"), rawget(result, "source"), rawget(result, "line")
  if type(text) ~= "string" then text = "ERR unknown error" end
  if type(source) == "string" and type(line) == "number" then
    text = format("%s script: %s, on %s:%d.", text, name, source, line)
  end
  return true, ERROR, text
end

-- Split `all` into KEYS, the first `count` items, and ARGV.
local function parted(count, all)
  if count == 0 then return {}, all end
  local keys, argv = {}, {}
  for position = 1, #all do
    if position <= count then
      keys[position] = all[position]
    else
      argv[position - count] = all[position]
    end
  end
  return keys, argv
end

-- Compile source code with these globals; return nil and the error if it is invalid.
local function compiled(text, name, environment)
  if byte(text) == 27 then return nil, name .. ":1: unexpected symbol near 'char(27)'" end
  local f, err = loadstring(text, "@" .. name)
  if f == nil then return nil, err end
  return setfenv(loadstring(framed(dump(f))), environment)
end

local engine = {}

function engine.compiled(text)
  return compiled(text, "user_script", globals._G)
end

-- Run a script with its keys and arguments in a table.
function engine.run(f, name, count, all)
  globals.KEYS, globals.ARGV = parted(count, all)
  begin()
  local ok, result = xpcall(f, blame)
  return finished(ok, result, name)
end

-- Like `engine.run`, but with few arguments, which are passed directly.
function engine.quick(f, name, count, first, ...)
  if count == 1 then
    globals.KEYS, globals.ARGV = {first}, {...}
  else
    globals.KEYS, globals.ARGV = parted(count, {first, ...})
  end
  begin()
  local ok, result = xpcall(f, blame)
  return finished(ok, result, name)
end

-- Libraries of functions ----------------------------------------------------------------------

-- A library's code is run to find its functions, and again before each call: otherwise its local
-- variables would outlast a call, and a restarted member would not have them.

local surroundings = {} -- a library sees other globals while it loads than when it is called
local outside = setmetatable({}, surroundings)
surroundings.__newindex = refuse
real[outside] = {}

local found, order -- the functions that the current library has registered

local function missing(_, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end

local NAMED = {}

function NAMED.function_name(entry, value)
  if type(value) == "number" then value = tostring(value) end
  if type(value) ~= "string" then
    return "function_name argument given to redis.register_function must be a string"
  end
  entry.name = value
end

function NAMED.description(entry, value)
  if type(value) == "number" then value = tostring(value) end
  if type(value) ~= "string" then
    return "description argument given to redis.register_function must be a string"
  end
  entry.description = value
end

function NAMED.callback(entry, value)
  if type(value) ~= "function" then
    return "callback argument given to redis.register_function must be a function"
  end
  entry.callback = value
end

function NAMED.flags(entry, value)
  if type(value) ~= "table" then
    return "flags argument to redis.register_function must be a table representing function flags"
  end
  for position = 1, #value do
    local flag = type(value[position]) == "string" and value[position]:lower()
    if not flag or not limits.flags[flag] then return "unknown flag given" end
    entry.flags[#entry.flags + 1] = flag
  end
end

-- Parse the arguments of `register_function`; if they are invalid, return nil and the error.
local function described(count, first, second)
  local entry = {flags = {}}
  if count < 1 or count > 2 then
    return nil, "wrong number of arguments to redis.register_function"
  elseif count == 2 then
    if type(first) ~= "string" and type(first) ~= "number" then
      return nil, "first argument to redis.register_function must be a string"
    elseif type(second) ~= "function" then
      return nil, "second argument to redis.register_function must be a function"
    end
    entry.name, entry.callback = tostring(first), second
    return entry
  elseif type(first) ~= "table" then
    return nil, "calling redis.register_function with a single argument is only applicable to "
      .. "Lua table (representing named arguments)."
  end
  for key, value in next, orderly(first) do
    if type(key) == "boolean" then
      return nil, "named argument key given to redis.register_function is not a string"
    end
    local named_one = NAMED[tostring(key):lower()]
    if not named_one then return nil, "unknown argument given to redis.register_function" end
    local why = named_one(entry, value)
    if why then return nil, why end
  end
  if not entry.name then
    return nil, "redis.register_function must get a function name argument"
  elseif not entry.callback then
    return nil, "redis.register_function must get a callback argument"
  end
  return entry
end

local loading = {log = redis.log}
for name, value in next, redis do
  if type(value) ~= "function" and not name:find("^REPL") then loading[name] = value end
end

function loading.register_function(...)
  if found == nil then
    fail("ERR redis.register_function can only be called on FUNCTION LOAD command")
  end
  local entry, why = described(select("#", ...), ...)
  if entry == nil then fail("ERR " .. why) end
  if not entry.name:find("^[%w_]+$") then fail("ERR " .. limits.bad_name) end
  if found[entry.name] then fail("ERR Function already exists in the library") end
  found[entry.name] = entry
  order[#order + 1] = entry
end

local loading_globals = setmetatable({redis = protected(loading, missing)}, {__index = missing})

local function register(library)
  found, order = {}, {}
  surroundings.__index = loading_globals
  local ok, result = pcall(library)
  surroundings.__index = inside
  local registered = found
  found = nil
  return ok, result, registered
end

function engine.library(text)
  return compiled(text, "user_function", outside)
end

-- Return name, description and flags of each function of a library; or nil, and why it has none.
function engine.functions(library)
  begin()
  local ok, result = register(library)
  local why = ended(ok, result)
  if why then return nil, why == limits.too_long and "ERR FUNCTION LOAD timeout" or why end
  if not ok then
    if type(result) == "table" then return nil, result.err end
    return nil, "ERR " .. tostring(result)
  end
  local out = {}
  for position = 1, #order do
    local entry = order[position]
    out[#out + 1] = entry.name
    out[#out + 1] = entry.description or false
    out[#out + 1] = concat(entry.flags, ",")
  end
  return "", unpack(out)
end
function engine.call(library, name, count, all)
  globals.KEYS, globals.ARGV = {}, {} -- `loadstring` would show those of this member's last script
  local keys, argv = parted(count, all)
  begin()
  local ok, result, registered = register(library)
  if ok then
    local callback = registered[name].callback
    ok, result = xpcall(function() return (callback(keys, argv)) end, blame)
  end
  return finished(ok, result, name)
end

-- Level 2 -----------------------------------------------------------------------------------------

-- Add new code here, at the end: errors quote line numbers, which must match older members'.

local KINDS = {"boolean", "function", "table", "thread", "userdata"}

-- Return the type of a key that is not `allowed`, if there is one.  Neither the result nor the
-- number of instructions depends on the order of the keys.
local function odd_key(t, allowed)
  local found
  for key in next, t do
    local kind = type(key)
    if not allowed[kind] then
      found = found or {}
      found[kind] = true
    end
  end
  if found == nil then return nil end
  for position = 1, #KINDS do
    if found[KINDS[position]] then return KINDS[position] end
  end
end

-- Replaces `orderly` at level 2, whose early exit costs a different number of steps on each member.
local function evenly_orderly(t)
  local odd = odd_key(t, ORDERLY)
  if odd then raise("no order that all members share: a key is a " .. odd) end
  return t
end

-- Charge the script `count` steps for work that takes only few Lua instructions.
local function charge(count)
  steps = steps + count
  if steps > limits.steps then stop(limits.too_long) end
end

local encode, pack, forget_output = writers(raise, null, all_settings, evenly_orderly, odd_key, charge, python.numbers)

local acl_check_cmd = redis.acl_check_cmd

local function check_command(...)
  for position = 1, select("#", ...) do
    local kind = type((select(position, ...)))
    if kind ~= "string" and kind ~= "number" then
      fail("ERR Lua redis lib command arguments must be strings or integers")
    end
  end
  return acl_check_cmd(...) and python.allows(...)
end

-- Switch to the behaviour of feature level 2, once all members support it.
function engine.raised()
  cjson.encode, cmsgpack.pack, orderly = encode, pack, evenly_orderly
  hasten_json()
  hasten_msgpack()
  real[globals.redis].acl_check_cmd, real[inside.redis].acl_check_cmd = check_command, check_command
end

-- Level 3 -----------------------------------------------------------------------------------------

-- Switch to feature level 3: define `server`, Valkey's alias of `redis`.
function engine.alias()
  globals.server, inside.server, loading_globals.server = globals.redis, inside.redis, loading_globals.redis
end

-- Level 4 -----------------------------------------------------------------------------------------

-- Lua stores equal strings once, but Python gets a copy of each, in one step that nothing can
-- interrupt.  So measure the values first, unless they are few.
local function measure_copies()
  direct = 8 -- fewer values go straight to Python

  local function is_too_large(values, count, is_result)
    local size = 0
    for position = 1, count do
      local value = values[position]
      if type(value) == "string" then size = size + #value end
    end
    return size > limits.copied and not python.has_memory(size, is_result)
  end

  local function measured(f)
    return function(...)
      local count = select("#", ...)
      if count >= direct and is_too_large({...}, count, false) then shown(limits.too_large, STOPPED) end
      return f(...)
    end
  end

  function check_result(out)
    if #out >= direct and is_too_large(out, #out, true) then error(limits.too_large, 0) end
  end

  local in_table = invoke_many
  invoke_many = measured(function(...)
    return (select("#", ...) < SLICE and invoke or in_table)(...)
  end)
  for _, name in ipairs({"pack", "size", "unpack", "bit", "allows"}) do
    python[name] = measured(python[name])
  end
end

-- Earlier levels return the table behind a proxy, which a script could change for all later ones.
local function protected_pairs(t)
  if type(t) ~= "table" then expected(1, "pairs", "table", t) end
  if real[t] then return globals.next, t, nil end
  return next, orderly(t), nil
end

function engine.level_4()
  measure_copies()
  globals.pairs, inside.pairs = protected_pairs, protected_pairs
end

-- Level 7 -----------------------------------------------------------------------------------------

-- Let nothing of this member's last script count towards the limits of the next one.
function engine.level_7()
  sethook()
  local begin_counting, forget_patterns = begin, patterns_level_7()
  function begin()
    sethook() -- the last script's hook could add to `steps` after their reset
    order = nil
    forget_patterns()
    forget_json()
    forget_msgpack()
    forget_output()
    begin_counting()
  end
end

-- Closing -----------------------------------------------------------------------------------------

globals.string, globals.table, globals.math, globals.coroutine =
  protected(strings), protected(tables), protected(maths), protected(threads)
globals.redis, globals.cjson, globals.cmsgpack, globals.struct, globals.bit =
  protected(redis), protected(cjson), protected(cmsgpack), protected(struct), protected(bit)

for name, value in next, globals do inside[name] = value end
inside.redis = copied(redis)
inside.redis.breakpoint, inside.redis.debug, inside.redis.replicate_commands = nil, nil, nil
inside.redis = protected(inside.redis)
globals._G, inside._G = protected(globals, missing), protected(inside, missing)

local text = getmetatable("")
text.__index = strings
text.__metatable = protected({__index = globals.string})

return engine
