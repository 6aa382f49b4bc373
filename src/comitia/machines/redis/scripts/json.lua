-- The cjson library of redis-server 7.0: the same accepted input, output and errors.
--
-- Called with `raise`, which raises an error at the script's line, the value for null, and a table
-- whose `changed` says whether a script has changed a setting.  Returns the library, a function
-- that resets the settings, the settings, and a function that enables the fast paths of level 2.

local raise, null, state = ...

local byte, char, concat, find, floor, format, gsub, match, next, rawget, select, sub, tonumber,
  tostring, type =
  string.byte, string.char, table.concat, string.find, math.floor, string.format, string.gsub,
  string.match, next, rawget, select, string.sub, tonumber, tostring, type

local DEFAULTS = {
  sparse_convert = false, sparse_ratio = 2, sparse_safe = 10, encode_depth = 1000,
  decode_depth = 1000, encode_invalid = "off", decode_invalid = true, precision = 14,
  keep_buffer = true,
}

-- Reading -----------------------------------------------------------------------------------------

local text, at = "", 1 -- the input, and the position in it

local SPACES = {[32] = true, [9] = true, [10] = true, [13] = true}
local TOKENS = {
  ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END",
  [","] = "T_COMMA", [":"] = "T_COLON", ["\0"] = "T_END", [""] = "T_END",
}
local ESCAPES = {
  ['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", t = "\t", n = "\n", f = "\f", r = "\r",
}

local function skip()
  local code = byte(text, at)
  while SPACES[code] do
    at = at + 1
    code = byte(text, at)
  end
  return code
end

local function utf8(code)
  if code < 0x80 then return char(code) end
  if code < 0x800 then return char(0xC0 + floor(code / 64), 0x80 + code % 64) end
  local low, middle = 0x80 + code % 64, 0x80 + floor(code / 64) % 64
  if code < 0x10000 then return char(0xE0 + floor(code / 4096), middle, low) end
  return char(0xF0 + floor(code / 262144), 0x80 + floor(code / 4096) % 64, middle, low)
end

-- Decode the \u escape at `place`; return its UTF-8 and its end, or nothing if it is invalid.
local function unicode(place)
  local code = tonumber(match(text, "^\\u(%x%x%x%x)", place) or "", 16)
  if code == nil or code >= 0xDC00 and code < 0xE000 then return end
  if code < 0xD800 or code >= 0xE000 then return utf8(code), place + 6 end
  local low = tonumber(match(text, "^\\u(%x%x%x%x)", place + 6) or "", 16)
  if low == nil or low < 0xDC00 or low >= 0xE000 then return end
  return utf8((code - 0xD800) * 1024 + low - 0xDC00 + 0x10000), place + 12
end

-- Parse the string that begins at `at`; if it is invalid, return nil and the reason.
local function text_there()
  local from = at + 1
  local stop = find(text, '["\\%z]', from)
  if stop and byte(text, stop) == 34 then
    at = stop + 1
    return sub(text, from, stop - 1)
  end
  local pieces = {}
  while true do
    if stop == nil or byte(text, stop) == 0 then
      at = stop or #text + 1
      return nil, "unexpected end of string"
    end
    pieces[#pieces + 1] = sub(text, from, stop - 1)
    if byte(text, stop) == 34 then
      at = stop + 1
      return concat(pieces)
    end
    local kind = sub(text, stop + 1, stop + 1)
    at = stop
    if kind == "u" then
      pieces[#pieces + 1], from = unicode(stop)
      if from == nil then return nil, "invalid unicode escape code" end
    else
      if ESCAPES[kind] == nil then return nil, "invalid escape code" end
      pieces[#pieces + 1], from = ESCAPES[kind], stop + 2
    end
    stop = find(text, '["\\%z]', from)
  end
end

-- Parse the number that begins at `at`, in any form that C accepts.
local function number_there()
  local piece = match(text, "^-?%d+", at)
  if piece == nil or find(text, "^[.eExX]", at + #piece) then
    piece = match(text, "^[+-]?0[xX]%x+%.?%x*", at)
    if piece == nil then
      piece = match(text, "^[+-]?%d+%.?%d*", at) or match(text, "^[+-]?%.%d+", at)
      if piece then
        piece = piece .. (match(text, "^[eE][+-]?%d+", at + #piece) or "")
      else
        local sign, name = match(text, "^([+-]?)(%a+)", at)
        name = (name or ""):lower()
        local length = find(name, "^infinity") and 8 or find(name, "^[in][na][fn]") and 3
        if not length or sub(name, 1, 3) ~= "inf" and sub(name, 1, 3) ~= "nan" then return nil end
        at = at + #sign + length
        local value = sub(name, 1, 3) == "inf" and 1 / 0 or -(0 / 0)
        return sign == "-" and -value or value
      end
    end
  end
  at = at + #piece
  return tonumber(piece)
end

local settings = {}
for name, value in next, DEFAULTS do settings[name] = value end

local function strict(place)
  return find(text, "^-?[1-9]", place) or find(text, "^-?0$", place) or find(text, "^-?0[^%dxX]", place)
end

local function wrong(wanted, found, place)
  raise(format("Expected %s but found %s at character %d", wanted, found, place))
end

-- Fail because the token at `at` is not `wanted`.
local function unexpected(wanted)
  skip()
  local place, sign = at, sub(text, at, at)
  local found = TOKENS[sign]
  if found == nil then
    found = "invalid token"
    if sign == '"' then
      local value, why = text_there()
      found = value and "T_STRING" or why
      if not value then place = at end
    elseif find(sign, "[%d-]") then
      found = settings.decode_invalid and number_there() and "T_NUMBER" or "invalid number"
    elseif find(text, "^true", at) or find(text, "^false", at) then
      found = "T_BOOLEAN"
    elseif find(text, "^null", at) then
      found = "T_NULL"
    elseif settings.decode_invalid and find(sign, "[+iInN]") and number_there() then
      found = "T_NUMBER"
    end
  end
  wrong(wanted, found, place)
end

local value_there

local function deeper(depth)
  if depth > settings.decode_depth then
    raise(format("Found too many nested data structures (%d) at character %d", depth, at - 1))
  end
end

local function object_there(depth)
  deeper(depth)
  local object = {}
  if skip() == 125 then
    at = at + 1
    return object
  end
  while true do
    if skip() ~= 34 then unexpected("object key string") end
    local key, why = text_there()
    if key == nil then wrong("object key string", why, at) end
    if skip() ~= 58 then unexpected("colon") end
    at = at + 1
    object[key] = value_there(depth)
    local code = skip()
    if code == 125 then
      at = at + 1
      return object
    end
    if code ~= 44 then unexpected("comma or object end") end
    at = at + 1
  end
end

local function array_there(depth)
  deeper(depth)
  local array, count = {}, 0
  if skip() == 93 then
    at = at + 1
    return array
  end
  while true do
    count = count + 1
    array[count] = value_there(depth)
    local code = skip()
    if code == 93 then
      at = at + 1
      return array
    end
    if code ~= 44 then unexpected("comma or array end") end
    at = at + 1
  end
end

function value_there(depth)
  local code = skip()
  if code == 34 then
    local value, why = text_there()
    if value == nil then wrong("value", why, at) end
    return value
  elseif code == 123 then
    at = at + 1
    return object_there(depth + 1)
  elseif code == 91 then
    at = at + 1
    return array_there(depth + 1)
  elseif code == 45 or code and code >= 48 and code <= 57 then
    local place = at
    local value = (settings.decode_invalid or strict(at)) and number_there()
    if not value then wrong("value", "invalid number", place) end
    return value
  elseif find(text, "^true", at) then
    at = at + 4
    return true
  elseif find(text, "^false", at) then
    at = at + 5
    return false
  elseif find(text, "^null", at) then
    at = at + 4
    return null
  elseif settings.decode_invalid and (code == 43 or find(text, "^[iInN]", at)) then
    local value = number_there()
    if value then return value end
  end
  unexpected("value")
end

-- Writing -----------------------------------------------------------------------------------------

local WRITTEN = {
  ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\b"] = "\\b", ["\t"] = "\\t", ["\n"] = "\\n",
  ["\f"] = "\\f", ["\r"] = "\\r", ["\127"] = "\\u007f",
}
for code = 0, 31 do
  WRITTEN[char(code)] = WRITTEN[char(code)] or format("\\u%04x", code)
end

local out, count = {}, 0 -- the pieces of the output

local function cannot(value, why)
  raise(format("Cannot serialise %s: %s", type(value), why))
end

local function put(piece)
  count = count + 1
  out[count] = piece
end

local function put_text(value)
  if find(value, '[%c"\\/]') then value = gsub(value, '[%c"\\/]', WRITTEN) end
  count = count + 3
  out[count - 2], out[count - 1], out[count] = '"', value, '"'
end

local function put_number(value)
  if value ~= value or value == 1 / 0 or value == -1 / 0 then
    if settings.encode_invalid == "off" then cannot(value, "must not be NaN or Inf") end
    if settings.encode_invalid == "null" then return put("null") end
    if value ~= value then return put("nan") end
  end
  put(format("%." .. settings.precision .. "g", value))
end

-- Return how many elements a table has as an array; nothing if it is an object.
local function length(value)
  local last, items, object = 0, 0, false
  for key in next, value do
    local kind = type(key)
    if kind == "number" then
      if key >= 1 and floor(key) == key then
        if key > last then last = key end
        items = items + 1
      else
        object = true
      end
    elseif kind == "string" then
      object = true
    else
      cannot(key, "table key must be a number or string")
    end
  end
  if object then return nil end
  local ratio = settings.sparse_ratio
  if ratio > 0 and last > items * ratio and last > settings.sparse_safe then
    if not settings.sparse_convert then cannot(value, "excessively sparse array") end
    return nil
  end
  return last > 0 and last or nil
end

local function write(value, depth)
  local kind = type(value)
  if kind == "string" then
    put_text(value)
  elseif kind == "number" then
    put_number(value)
  elseif kind == "boolean" then
    put(value and "true" or "false")
  elseif value == nil or value == null then
    put("null")
  elseif kind ~= "table" then
    cannot(value, "type not supported")
  else
    depth = depth + 1
    if depth > settings.encode_depth then
      raise(format("Cannot serialise, excessive nesting (%d)", depth))
    end
    local last, comma = length(value), false
    if last then
      put("[")
      for position = 1, last do
        if position > 1 then put(",") end
        write(rawget(value, position), depth)
      end
      put("]")
    else
      put("{")
      for key, each in next, value do
        if comma then put(",") end
        comma = true
        if type(key) == "number" then
          put('"')
          put_number(key)
          put('"')
        else
          put_text(key)
        end
        put(":")
        write(each, depth)
      end
      put("}")
    end
  end
end

-- The library -------------------------------------------------------------------------------------

local cjson = {null = null, _NAME = "cjson", _VERSION = "2.1.0"}

function cjson.decode(...)
  local given = ...
  if select("#", ...) ~= 1 then raise("bad argument #1 to 'decode' (expected 1 argument)") end
  if type(given) == "number" then given = format("%.14g", given) end
  if type(given) ~= "string" then
    raise("bad argument #1 to 'decode' (string expected, got " .. type(given) .. ")")
  end
  if #given >= 2 and (byte(given, 1) == 0 or byte(given, 2) == 0) then
    raise("JSON parser does not support UTF-16 or UTF-32")
  end
  text, at = given, 1
  local value = value_there(0)
  local code = skip()
  if code and code ~= 0 then unexpected("the end") end
  text = ""
  return value
end

function cjson.encode(...)
  if select("#", ...) ~= 1 then raise("bad argument #1 to 'encode' (expected 1 argument)") end
  out, count = {}, 0
  write((...), 0)
  local written = concat(out)
  out = {}
  return written
end

-- Settings last until the script ends.

local function number_setting(name, setting, least, most)
  cjson[name] = function(value)
    if value ~= nil then
      value = tonumber(value)
      if value == nil then raise("bad argument #1 to '" .. name .. "' (number expected)") end
      if value < least or value > most then
        raise(format("bad argument #1 to '%s' (expected integer between %d and %d)", name, least, most))
      end
      settings[setting], state.changed = floor(value), true
    end
    return settings[setting]
  end
end

number_setting("encode_max_depth", "encode_depth", 1, 2147483647)
number_setting("decode_max_depth", "decode_depth", 1, 2147483647)
number_setting("encode_number_precision", "precision", 1, 14)

local function switch(name, setting, value, options)
  if value == nil then return end
  if type(value) == "boolean" then value = value and "on" or "off" end
  if options[value] == nil then
    raise(format("bad argument #1 to '%s' (invalid option '%s')", name, tostring(value)))
  end
  settings[setting], state.changed = options[value], true
end

local SWITCH = {on = true, off = false}

function cjson.decode_invalid_numbers(value)
  switch("decode_invalid_numbers", "decode_invalid", value, SWITCH)
  return settings.decode_invalid
end

function cjson.encode_keep_buffer(value)
  switch("encode_keep_buffer", "keep_buffer", value, SWITCH)
  return settings.keep_buffer
end

function cjson.encode_invalid_numbers(value)
  local options = {on = "on", off = "off", null = "null"}
  switch("encode_invalid_numbers", "encode_invalid", value, options)
  local now = settings.encode_invalid
  if now == "null" then return now end
  return now == "on"
end

function cjson.encode_sparse_array(convert, ratio, safe)
  switch("encode_sparse_array", "sparse_convert", convert, SWITCH)
  if ratio ~= nil then settings.sparse_ratio, state.changed = floor(tonumber(ratio)), true end
  if safe ~= nil then settings.sparse_safe, state.changed = floor(tonumber(safe)), true end
  return settings.sparse_convert, settings.sparse_ratio, settings.sparse_safe
end

function cjson.new()
  return cjson
end

local function reset()
  for name, value in next, DEFAULTS do settings[name] = value end
  state.changed = false
end

-- Level 2 -----------------------------------------------------------------------------------------

-- Add new code here, at the end: errors quote line numbers, which must match older members'.  These
-- fast paths give the same results with other instruction counts, so they wait for level 2.

local any_value = value_there

-- Add the plain numbers that follow, each with its comma, to an array; return its new length.
local function numbers_there(array, count)
  local place = at
  while true do
    local piece, after = match(text, "^(-?%d[%d.]*), ?()", place)
    local number = piece and tonumber(piece)
    if not number then break end
    count, place = count + 1, after
    array[count] = number
  end
  at = place
  return count
end

local function usual_array(depth)
  deeper(depth)
  local array, count = {}, 0
  local code = skip()
  if code == 93 then
    at = at + 1
    return array
  end
  local numeric = settings.decode_invalid and code and code >= 45 and code <= 57
  repeat
    if numeric then count = numbers_there(array, count) end
    count = count + 1
    array[count] = value_there(depth)
    code = byte(text, at)
    if SPACES[code] then code = skip() end
    if code ~= 44 and code ~= 93 then unexpected("comma or array end") end
    at = at + 1
  until code == 93
  return array
end

local function usual_object(depth)
  deeper(depth)
  local object = {}
  if skip() == 125 then
    at = at + 1
    return object
  end
  repeat
    local key, after = match(text, '^ ?"([^"\\%z]*)": ?()', at)
    if key == nil then
      if skip() ~= 34 then unexpected("object key string") end
      local why
      key, why = text_there()
      if key == nil then wrong("object key string", why, at) end
      if skip() ~= 58 then unexpected("colon") end
      after = at + 1
    end
    at = after
    object[key] = value_there(depth)
    local code = byte(text, at)
    if SPACES[code] then code = skip() end
    if code ~= 44 and code ~= 125 then unexpected("comma or object end") end
    at = at + 1
  until code == 125
  return object
end

local function usual_value(depth)
  local code = byte(text, at)
  if SPACES[code] then code = skip() end
  if code == 34 then
    local value = match(text, '^"([^"\\%z]*)"', at)
    if value then
      at = at + #value + 2
      return value
    end
  elseif code == 123 or code == 91 then
    at = at + 1
    return (code == 123 and usual_object or usual_array)(depth + 1)
  elseif code and code <= 57 and settings.decode_invalid then
    local piece = match(text, "^(-?%d[%d.]*)[,%]}]", at)
    local number = piece and tonumber(piece)
    if number then
      at = at + #piece
      return number
    end
  end
  return any_value(depth)
end

-- Enable the fast paths.
local function hasten()
  value_there = usual_value
end

-- Free what the last call has left.
local function forget()
  text = ""
end

return cjson, reset, settings, hasten, forget
