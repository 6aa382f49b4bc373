-- cmsgpack, as redis-server 7.0 has it.
--
-- Called with `raise`, which raises an error at the script's line, `orderly`, which refuses tables
-- whose order depends on addresses, and functions that encode and decode a float.

local raise, orderly, put_float, get_float = ...

local byte, char, concat, error, floor, next, select, sub, type, unpack =
  string.byte, string.char, table.concat, error, math.floor, next, select, string.sub, type, unpack

local DEEPEST = 16

-- Writing -----------------------------------------------------------------------------------------

local out, count = {}, 0

local function put(piece)
  count = count + 1
  out[count] = piece
end

local function bytes(value, size)
  local low = value % 65536
  if size == 2 then return char(floor(low / 256), low % 256) end
  if size == 4 then return bytes(floor(value / 65536), 2) .. bytes(low, 2) end
  return bytes(floor(value / 4294967296), 4) .. bytes(value % 4294967296, 4)
end

local function put_integer(value)
  if value >= 0 then
    if value <= 127 then
      put(char(value))
    elseif value <= 255 then
      put(char(0xCC, value))
    elseif value <= 65535 then
      put("\205" .. bytes(value, 2))
    elseif value <= 4294967295 then
      put("\206" .. bytes(value, 4))
    else
      put("\207" .. bytes(value, 8))
    end
  elseif value >= -32 then
    put(char(256 + value))
  elseif value >= -128 then
    put(char(0xD0, 256 + value))
  elseif value >= -32768 then
    put("\209" .. bytes(value % 65536, 2))
  elseif value >= -2147483648 then
    put("\210" .. bytes(value % 4294967296, 4))
  else
    put("\211" .. bytes(floor(value / 4294967296) % 4294967296, 4) .. bytes(value % 4294967296, 4))
  end
end

local function put_text(value)
  local size = #value
  if size < 32 then
    put(char(0xA0 + size))
  elseif size <= 255 then
    put(char(0xD9, size))
  elseif size <= 65535 then
    put("\218" .. bytes(size, 2))
  else
    put("\219" .. bytes(size, 4))
  end
  put(value)
end

-- Write the header for `size` elements, with the type byte `few`, `some` or `many` by size.
local function put_size(size, few, some, many)
  if size <= 15 then
    put(char(few + size))
  elseif size <= 65535 then
    put(char(some) .. bytes(size, 2))
  else
    put(char(many) .. bytes(size, 4))
  end
end

local function write(value, depth)
  local kind = type(value)
  if kind == "string" then
    put_text(value)
  elseif kind == "number" then
    if floor(value) == value and value >= -9223372036854775808 and value < 9223372036854775808 then
      put_integer(value)
    else
      put(put_float(value))
    end
  elseif kind == "boolean" then
    put(value and "\195" or "\194")
  elseif kind ~= "table" or depth == DEEPEST then
    put("\192")
  else
    local size, last, array = 0, 0, true
    for key in next, value do
      size = size + 1
      if type(key) ~= "number" or key <= 0 or floor(key) ~= key then
        array = false
      elseif key > last then
        last = key
      end
    end
    if array and last == size then
      put_size(size, 0x90, 0xDC, 0xDD)
      for position = 1, size do write(value[position], depth + 1) end
    else
      put_size(size, 0x80, 0xDE, 0xDF)
      for key, each in next, orderly(value) do
        write(key, depth + 1)
        write(each, depth + 1)
      end
    end
  end
end

-- Reading -----------------------------------------------------------------------------------------

local text, at = "", 1

local function need(size)
  if at + size > #text + 1 then raise("Missing bytes in input.") end
end

-- Read the unsigned integer of `size` bytes after the type byte, and advance past it.
local function number_there(size)
  need(1 + size)
  local value = 0
  for place = at + 1, at + size do value = value * 256 + byte(text, place) end
  at = at + 1 + size
  return value
end

local function signed(value, size)
  if value >= 2 ^ (8 * size - 1) then return value - 2 ^ (8 * size) end
  return value
end

local function text_there(size)
  need(size)
  at = at + size
  return sub(text, at - size, at - 1)
end

local read

local function array_there(size)
  local array = {}
  for position = 1, size do array[position] = read() end
  return array
end

local function map_there(size)
  local map = {}
  for _ = 1, size do
    local key = read()
    local value = read()
    if key == nil then error("table index is nil", 0) end
    if key ~= key then error("table index is NaN", 0) end
    map[key] = value
  end
  return map
end

local function float_there(size)
  need(1 + size)
  at = at + 1 + size
  return get_float(sub(text, at - size, at - 1))
end

-- Read an 8-byte integer from its two halves, so that it is rounded only once.
local function long_there()
  local high = signed(number_there(4), 4)
  at = at - 1
  return high * 4294967296 + number_there(4)
end

local READ = {
  [0xC0] = function() at = at + 1 end,
  [0xC2] = function() at = at + 1 return false end,
  [0xC3] = function() at = at + 1 return true end,
  [0xCA] = function() return float_there(4) end,
  [0xCB] = function() return float_there(8) end,
  [0xCC] = function() return number_there(1) end,
  [0xCD] = function() return number_there(2) end,
  [0xCE] = function() return number_there(4) end,
  [0xCF] = function() need(9) return long_there() end,
  [0xD0] = function() return signed(number_there(1), 1) end,
  [0xD1] = function() return signed(number_there(2), 2) end,
  [0xD2] = function() return signed(number_there(4), 4) end,
  [0xD3] = function() need(9) return long_there() end,
  [0xD9] = function() return text_there(number_there(1)) end,
  [0xDA] = function() return text_there(number_there(2)) end,
  [0xDB] = function() return text_there(number_there(4)) end,
  [0xDC] = function() return array_there(number_there(2)) end,
  [0xDD] = function() return array_there(number_there(4)) end,
  [0xDE] = function() return map_there(number_there(2)) end,
  [0xDF] = function() return map_there(number_there(4)) end,
}

function read()
  local code = byte(text, at)
  if code == nil then raise("Missing bytes in input.") end
  if code < 0x80 then
    at = at + 1
    return code
  end
  local special = READ[code]
  if special then return special() end
  at = at + 1
  if code >= 0xE0 then return code - 256 end
  if code >= 0xC0 then raise("Bad data format in input.") end
  if code >= 0xA0 then return text_there(code - 0xA0) end
  if code >= 0x90 then return array_there(code - 0x90) end
  return map_there(code - 0x80)
end

-- The library -------------------------------------------------------------------------------------

local cmsgpack = {
  _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0",
  _COPYRIGHT = "Copyright (C) 2012, Salvatore Sanfilippo",
  _DESCRIPTION = "MessagePack C implementation for Lua",
}

function cmsgpack.pack(...)
  if select("#", ...) == 0 then
    raise("bad argument #0 to 'pack' (MessagePack pack needs input.)")
  end
  out, count = {}, 0
  for position = 1, select("#", ...) do write((select(position, ...)), 0) end
  local written = concat(out)
  out = {}
  return written
end

-- Return at most `limit` values from `offset` on, and how many there are.
local function unpacked(name, given, limit, offset)
  if type(given) == "number" then given = given .. "" end
  if type(given) ~= "string" then
    raise("bad argument #1 to '" .. name .. "' (string expected, got " .. type(given) .. ")")
  end
  if offset < 0 or limit < 0 then
    raise(("Invalid request to unpack with offset of %d and limit of %d."):format(offset, #given))
  end
  if offset > #given then
    raise(("Start offset %d greater than input length %d."):format(offset, #given))
  end
  text, at = given, offset + 1
  local values, found = {}, 0
  while at <= #text and found < limit do
    found = found + 1
    values[found] = read()
  end
  text = ""
  return values, found, at > #given and -1 or at - 1
end

function cmsgpack.unpack(given)
  local values, found = unpacked("unpack", given, 1 / 0, 0)
  return unpack(values, 1, found)
end

function cmsgpack.unpack_limit(given, limit, offset)
  limit, offset = floor(limit), floor(offset or 0)
  if limit == 0 and offset == 0 then return cmsgpack.unpack(given) end
  local values, found, rest = unpacked("unpack_limit", given, limit, offset)
  return rest, unpack(values, 1, found)
end

function cmsgpack.unpack_one(given, offset)
  local values, found, rest = unpacked("unpack_one", given, 1, floor(offset or 0))
  return rest, unpack(values, 1, found)
end

-- Level 2 -----------------------------------------------------------------------------------------

-- Add new code here, at the end: errors quote line numbers, which must match older members'.  These
-- fast paths give the same results with other instruction counts, so they wait for level 2.

local read_any, ldexp = read, math.ldexp

local function read_usual()
  local from = at
  local code, a, b, c, d = byte(text, from, from + 4)
  if d == nil then return read_any() end
  if code < 0xA0 then
    at = from + 1
    if code < 0x80 then return code end
    if code < 0x90 then return map_there(code - 0x80) end
    return array_there(code - 0x90)
  elseif code < 0xC0 then
    local last = from + code - 0xA0
    if last <= #text then
      at = last + 1
      return sub(text, from + 1, last)
    end
  elseif code == 0xCD then
    at = from + 3
    return a * 256 + b
  elseif code == 0xCE then
    at = from + 5
    return ((a * 256 + b) * 256 + c) * 256 + d
  elseif code == 0xCB then
    local e, f, g, h = byte(text, from + 5, from + 8)
    local power = a % 128 * 16 + (b - b % 16) / 16
    if h and power > 0 and power < 2047 then
      at = from + 9
      local high = ((16 + b % 16) * 256 + c) * 256 + d
      local size = ldexp((((high * 256 + e) * 256 + f) * 256 + g) * 256 + h, power - 1075)
      return a < 128 and size or -size
    end
  end
  return read_any()
end

-- Enable the fast paths.
local function hasten()
  read = read_usual
end

-- Free what the last call has left.
local function forget()
  text = ""
end

return cmsgpack, hasten, forget
