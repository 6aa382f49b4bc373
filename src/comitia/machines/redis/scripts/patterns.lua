-- `string.find`, `match`, `gmatch` and `gsub` with a bound on their running time.
--
-- Backtracking can take almost for ever in C, where no instructions are counted: each further `-`,
-- `*`, `+` or `?` multiplies the ways to match by the length of the text.  So any match that could
-- take long runs here in Lua, with the same algorithm and the same result.
--
-- Called with functions that raise errors at the script's line and convert integer arguments, and
-- the limits.  Returns the string functions, a function that resets the budget, and `level_7`.

local raise, expected, whole, limits = ...

local byte, char, concat, error, min, pcall, select, sub, tonumber, tostring, type, unpack =
  string.byte, string.char, table.concat, error, math.min, pcall, select, string.sub, tonumber,
  tostring, type, unpack
local find, gmatch, gsub, match = string.find, string.gmatch, string.gsub, string.match

local left = limits.ways -- the current script's remaining budget for matching in C

local MOST = 1e7 -- the most ways that one call may try in C: some 50 ms

-- Patterns in parts ----------------------------------------------------------------------------

local tests = {} -- the set of bytes that each pattern item matches in C

local function test_of(item)
  local test = tests[item]
  if test == nil then
    test = {}
    for code = 0, 255 do
      if find(char(code), "^" .. item) then test[code] = true end
    end
    tests[item] = test
  end
  return test
end

-- Return where the single item at `at` ends; nothing if it has no end.
local function item_end(pattern, at)
  local sign = sub(pattern, at, at)
  if sign == "%" then return at < #pattern and at + 2 or nil end
  if sign ~= "[" then return at + 1 end
  at = at + 1
  if sub(pattern, at, at) == "^" then at = at + 1 end
  repeat
    if at > #pattern then return nil end
    at = at + (sub(pattern, at, at) == "%" and 2 or 1)
  until sub(pattern, at, at) == "]"
  return at + 1
end

-- Parse a pattern from `at` on; return nothing if it is malformed, so that C reports the error.
local function parts_of(pattern, at)
  local parts, opened = {}, 0
  while at <= #pattern do
    local sign, part = sub(pattern, at, at), nil
    local next_sign = sub(pattern, at + 1, at + 1)
    if sign == "(" then
      part, at = {kind = next_sign == ")" and "place" or "open"}, at + (next_sign == ")" and 2 or 1)
      opened = opened + 1
    elseif sign == ")" then
      part, at = {kind = "close"}, at + 1
    elseif sign == "%" and next_sign == "b" then
      if at + 3 > #pattern then return nil end
      part, at = {kind = "pair", first = byte(pattern, at + 2), last = byte(pattern, at + 3)}, at + 4
    elseif sign == "%" and next_sign == "f" then
      local stop = sub(pattern, at + 2, at + 2) == "[" and item_end(pattern, at + 2)
      if not stop then return nil end
      part, at = {kind = "edge", test = test_of(sub(pattern, at + 2, stop - 1))}, stop
    elseif sign == "%" and find(next_sign, "%d") then
      part, at = {kind = "again", number = tonumber(next_sign)}, at + 2
    elseif sign == "$" and at == #pattern then
      part, at = {kind = "end"}, at + 1
    else
      local stop = item_end(pattern, at)
      if not stop then return nil end
      local item = sub(pattern, at, stop - 1)
      if item == "^" or item == "$" then item = "%" .. item end
      local times = match(pattern, "^[%*%+%-%?]", stop)
      part, at = {kind = times or "once", test = test_of(item)}, stop + (times and 1 or 0)
    end
    parts[#parts + 1] = part
  end
  return opened <= 32 and parts or nil
end

-- A cache of facts about patterns: the number of repeated items, and whether a match can fail.
local patterns, known = {}, 0

local function about(pattern)
  local facts = patterns[pattern]
  if facts == nil then
    if known >= 1000 then patterns, known = {}, 0 end
    local all, open, sound = parts_of(pattern, sub(pattern, 1, 1) == "^" and 2 or 1), 0, true
    for position = 1, all and #all or 0 do
      local kind = all[position].kind
      open = open + (kind == "open" and 1 or kind == "close" and -1 or 0)
      sound = sound and open >= 0 and kind ~= "again"
    end
    facts = {
      sound = all ~= nil and sound and open == 0,
      repeated = select(2, gsub(gsub(pattern, "%%.", "x"), "[%*%+%-%?]", "")),
    }
    patterns[pattern], known = facts, known + 1
  end
  return facts
end

-- Return whether this match is cheap enough for C, given where each repeated item could end.
local function is_quick(given, facts)
  local size = #given + 1
  local ways = size
  for item = 1, facts.repeated do
    ways = ways * (size + item) / item
    if ways > MOST then return false end
  end
  left = left - ways
  return left > 0
end

-- Matching ----------------------------------------------------------------------------------------

local OPEN, PLACE = -1, -2
local text, parts = "", {}
local starts, sizes, level = {}, {}, 0 -- the captures so far

-- Match the pattern's parts from `number` on at position `at`; return the end of the match.
local function run(number, at)
  while true do
    local part = parts[number]
    if part == nil then return at end
    local kind = part.kind
    if kind == "once" then
      if not part.test[byte(text, at)] then return nil end
      at = at + 1
    elseif kind == "?" then
      if part.test[byte(text, at)] then
        local stop = run(number + 1, at + 1)
        if stop then return stop end
      end
    elseif kind == "*" or kind == "+" then
      local test, last = part.test, at
      while test[byte(text, last)] do last = last + 1 end
      for place = last, kind == "+" and at + 1 or at, -1 do
        local stop = run(number + 1, place)
        if stop then return stop end
      end
      return nil
    elseif kind == "-" then
      while true do
        local stop = run(number + 1, at)
        if stop then return stop end
        if not part.test[byte(text, at)] then return nil end
        at = at + 1
      end
    elseif kind == "open" or kind == "place" then
      level = level + 1
      starts[level], sizes[level] = at, kind == "open" and OPEN or PLACE
      local stop = run(number + 1, at)
      if not stop then level = level - 1 end
      return stop
    elseif kind == "close" then
      local opened = level
      while opened > 0 and sizes[opened] ~= OPEN do opened = opened - 1 end
      if opened == 0 then raise("invalid pattern capture") end
      sizes[opened] = at - starts[opened]
      local stop = run(number + 1, at)
      if not stop then sizes[opened] = OPEN end
      return stop
    elseif kind == "pair" then
      if byte(text, at) ~= part.first then return nil end
      local depth = 1
      repeat
        at = at + 1
        local code = byte(text, at)
        if code == nil then return nil end
        if code == part.last then
          depth = depth - 1
        elseif code == part.first then
          depth = depth + 1
        end
      until depth == 0
      at = at + 1
    elseif kind == "edge" then
      if part.test[at > 1 and byte(text, at - 1) or 0] then return nil end
      if not part.test[byte(text, at) or 0] then return nil end
    elseif kind == "again" then
      local size = part.number > 0 and part.number <= level and sizes[part.number]
      if not size or size == OPEN then raise("invalid capture index") end
      if size == PLACE then return nil end
      local start = starts[part.number]
      if sub(text, start, start + size - 1) ~= sub(text, at, at + size - 1) then return nil end
      at = at + size
    elseif at <= #text then
      return nil
    end
    number = number + 1
  end
end

local function captured(number)
  if sizes[number] == PLACE then return starts[number] end
  if sizes[number] == OPEN then raise("unfinished capture") end
  return sub(text, starts[number], starts[number] + sizes[number] - 1)
end

-- Return the captures of a match from `at` to before `stop`, or the whole match if it has none.
local function captures(at, stop)
  if level == 0 then return stop and sub(text, at, stop - 1) end
  local found = {}
  for number = 1, level do found[number] = captured(number) end
  return unpack(found, 1, level)
end

-- The functions -----------------------------------------------------------------------------------

-- Return where the first match from `at` on begins and ends.
local function first_match(given, given_parts, at, anchored)
  text, parts = given, given_parts
  repeat
    level = 0
    local stop = run(1, at)
    if stop then return at, stop end
    at = at + 1
  until anchored or at > #text + 1
end

-- Check the arguments; return the text and the pattern as strings, and the pattern's facts.
local function given_to(name, given, pattern)
  if type(given) ~= "string" then
    if type(given) ~= "number" then expected(1, name, "string", given) end
    given = tostring(given)
  end
  if type(pattern) ~= "string" then
    if type(pattern) ~= "number" then expected(2, name, "string", pattern) end
    pattern = tostring(pattern)
  end
  return given, pattern, about(pattern)
end

local function passed(ok, err, ...)
  if ok then return err, ... end
  if type(err) == "string" and find(err, "^[imu][^:]*$") and find(err, "pattern") or
    type(err) == "string" and find(err, "^[iu]n[vf][^:]*capture") or
    type(err) == "string" and find(err, "^invalid replacement") then
    raise(err)
  end
  error(err, 0)
end

-- Call a C function; raise its errors at the script's line.
local function guarded(f, ...)
  return passed(pcall(f, ...))
end

-- Return the parts of a pattern and whether it is anchored; nothing if C may match it.
local function careful(given, pattern, facts)
  if is_quick(given, facts) then return nil end
  local anchored = sub(pattern, 1, 1) == "^"
  return parts_of(pattern, anchored and 2 or 1), anchored
end

local function begin_at(given, at)
  at = at or 1
  if at < 0 then at = at + #given + 1 end
  return min(at < 1 and 1 or at, #given + 1)
end

local strings = {}

function strings.find(given, pattern, at, plain)
  local facts, those, anchored
  given, pattern, facts = given_to("find", given, pattern)
  at = at and whole(at, 3, "find")
  if plain then return find(given, pattern, at, plain) end
  those, anchored = careful(given, pattern, facts)
  if not those then
    if facts.sound then return find(given, pattern, at) end
    return guarded(find, given, pattern, at)
  end
  local start, stop = first_match(given, those, begin_at(given, at), anchored)
  if not start then return nil end
  if level == 0 then return start, stop - 1 end
  return start, stop - 1, captures(start)
end

function strings.match(given, pattern, at)
  local facts, those, anchored
  given, pattern, facts = given_to("match", given, pattern)
  at = at and whole(at, 3, "match")
  those, anchored = careful(given, pattern, facts)
  if not those then
    if facts.sound then return match(given, pattern, at) end
    return guarded(match, given, pattern, at)
  end
  local start, stop = first_match(given, those, begin_at(given, at), anchored)
  if not start then return nil end
  return captures(start, stop)
end

function strings.gmatch(given, pattern)
  local facts
  given, pattern, facts = given_to("gmatch", given, pattern)
  local those = not is_quick(given, facts) and parts_of(pattern, 1)
  if not those then return gmatch(given, pattern) end
  local at = 1
  return function()
    if at > #given + 1 then return nil end
    local start, stop = first_match(given, those, at)
    if not start then
      at = #given + 2
      return nil
    end
    at = stop == start and stop + 1 or stop
    return captures(start, stop)
  end
end

-- Return the replacement for one match of `gsub`.
local function replaced(replacement, start, stop)
  local whole_match, value = sub(text, start, stop - 1), nil
  if type(replacement) == "string" then
    return (gsub(replacement, "%%(.)", function(sign)
      if sign == "0" then return whole_match end
      if not find(sign, "%d") then return sign end
      local number = tonumber(sign)
      if number == 1 and level == 0 then return whole_match end
      if number > level then raise("invalid capture index") end
      return captured(number)
    end))
  elseif type(replacement) == "table" then
    value = replacement[level == 0 and whole_match or captured(1)]
  else
    local kept_text, kept_parts = text, parts -- the function may match something itself
    value = replacement(captures(start, stop))
    text, parts = kept_text, kept_parts
  end
  if not value then return whole_match end
  if type(value) ~= "string" and type(value) ~= "number" then
    raise("invalid replacement value (a " .. type(value) .. ")")
  end
  return value
end

function strings.gsub(given, pattern, replacement, most)
  local facts, those, anchored
  given, pattern, facts = given_to("gsub", given, pattern)
  local kind = type(replacement)
  if kind == "number" then
    replacement = tostring(replacement)
  elseif kind ~= "string" and kind ~= "table" and kind ~= "function" then
    raise("bad argument #3 to 'gsub' (string/function/table expected)")
  end
  most = most and whole(most, 4, "gsub")
  those, anchored = careful(given, pattern, facts)
  if not those then return guarded(gsub, given, pattern, replacement, most) end
  local out, at, count = {}, 1, 0
  most = most or #given + 1
  while count < most do
    text, parts, level = given, those, 0
    local stop = run(1, at)
    if stop then
      count = count + 1
      out[#out + 1] = replaced(replacement, at, stop)
    end
    if stop and stop > at then
      at = stop
    elseif at <= #given then
      out[#out + 1] = sub(given, at, at)
      at = at + 1
    else
      break
    end
    if anchored then break end
  end
  out[#out + 1] = sub(given, at)
  return concat(out), count
end

-- Level 7 -----------------------------------------------------------------------------------------

-- A hit in a cache saves instructions, and each member has run other scripts.  So each script now
-- begins with empty caches, and these two replacements make a miss cheap.

local ON_DEMAND = {}

function ON_DEMAND.__index(test, code)
  if code == nil then return false end -- the end of the text
  test[code] = find(char(code), test.pattern) ~= nil
  return test[code]
end

local function lazy_test_of(item)
  tests[item] = tests[item] or setmetatable({pattern = "^" .. item}, ON_DEMAND)
  return tests[item]
end

local function about_unparsed(pattern)
  local facts = patterns[pattern]
  if facts == nil then
    if known >= 1000 then patterns, tests, known = {}, {}, 0 end
    facts = {repeated = select(2, gsub(gsub(pattern, "%%.", "x"), "[%*%+%-%?]", ""))}
    patterns[pattern], known = facts, known + 1
  end
  return facts
end

-- Switch to feature level 7; return a function that frees what the last script has left.
local function level_7()
  test_of, about, tests = lazy_test_of, about_unparsed, {}
  return function()
    if known > 0 then patterns, tests, known, text, parts = {}, {}, 0, "", nil end
  end
end

return strings, function() left = limits.ways end, level_7
