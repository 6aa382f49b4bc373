-- cjson.encode and cmsgpack.pack from feature level 2 on: the same bytes as before, produced in
-- fewer and larger steps, which are charged to the script's limit.
--
-- Called with `raise`, which raises an error at the script's line, the value for null, the settings
-- of cjson, `orderly`, which refuses tables whose order depends on addresses, `odd_key`, which
-- finds keys of unwanted types, `charge`, which counts steps, and a function that packs numbers.
-- Returns the two encoders, and `forget`.
--
-- All members must count the same steps.  So no traversal of a table ends early, or writes
-- anything, until all keys are known to be neither tables nor functions, whose order varies.

local raise, null, settings, orderly, odd_key, charge, put_numbers = ...

local char, concat, find, floor, format, gsub, next, rawget, select, type, unpack =
  string.char, table.concat, string.find, math.floor, string.format, string.gsub, next, rawget, select,
  type, unpack
local frexp, getmetatable = math.frexp, getmetatable

local ELEMENT = 40 -- steps charged per element, in addition to Lua's instructions
local TOGETHER = 1000 -- elements that are joined at a time
local FEW = 50 -- numbers that are handed to Python at a time: more take longer each

local out, count = {}, 0 -- the pieces of the output
local names = {} -- a cache of the encoded form of keys

local function written()
  local text = concat(out, "", 1, count)
  out, count, names = {}, 0, {}
  return text
end

-- Return how many elements a table has, whether it is an array without holes, and a detail.  For an array
-- that is the type of its elements, if all share it; else whether some keys are not among `names`.
local function survey(value)
  local last, items = #value, 0
  if last == 0 then
    local known = 0
    for key in next, value do
      items = items + 1
      if names[key] then known = known + 1 end
    end
    return items, false, known < items
  end
  for _ in next, value do items = items + 1 end
  if items ~= last then return items, false, true end
  if getmetatable(value) ~= nil then
    for position = 1, last do
      if rawget(value, position) == nil then return items, false, true end
    end
  end
  local kind = type(value[last])
  for position = 1, last - 1 do
    if type(value[position]) ~= kind then
      for rest = position, last do
        if value[rest] == nil then return items, false, true end
      end
      return items, true
    end
  end
  return items, true, kind
end

-- JSON --------------------------------------------------------------------------------------------

local ESCAPED = {
  ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\b"] = "\\b", ["\t"] = "\\t", ["\n"] = "\\n",
  ["\f"] = "\\f", ["\r"] = "\\r", ["\127"] = "\\u007f",
}
for code = 0, 31 do
  ESCAPED[char(code)] = ESCAPED[char(code)] or format("\\u%04x", code)
end

local form -- the format of numbers
local KEYS = {string = true, number = true}

local function cannot(value, why)
  raise(format("Cannot serialise %s: %s", type(value), why))
end

local function quoted(text)
  if find(text, '[%c"\\/]') then text = gsub(text, '[%c"\\/]', ESCAPED) end
  return '"' .. text .. '"'
end

local function number(value)
  if value ~= value or value == 1 / 0 or value == -1 / 0 then
    if settings.encode_invalid == "off" then cannot(value, "must not be NaN or Inf") end
    if settings.encode_invalid == "null" then return "null" end
    if value ~= value then return "nan" end
  end
  return format(form, value)
end

local function name_of(key)
  if type(key) == "number" then return '"' .. number(key) .. '":' end
  local name = quoted(key) .. ":"
  names[key] = name
  return name
end

-- Return how many elements a table with `items` has as an array with holes; nothing if it is an object.
local function sparse_length(value, items)
  local odd = odd_key(value, KEYS)
  if odd then raise(format("Cannot serialise %s: table key must be a number or string", odd)) end
  local last = 0
  for key in next, value do
    if type(key) ~= "number" or key < 1 or key % 1 ~= 0 then return nil end
    if key > last then last = key end
  end
  local ratio = settings.sparse_ratio
  if ratio > 0 and last > items * ratio and last > settings.sparse_safe then
    if not settings.sparse_convert then cannot(value, "excessively sparse array") end
    return nil
  end
  return last
end

-- Write the elements of an array that are all numbers or all strings; return whether that was possible.
local function joined(value, last, kind)
  local between = kind == "number" and "," or '","'
  for first = 1, last, TOGETHER do
    local final = first + TOGETHER - 1
    if final > last then final = last end
    local text = concat(value, between, first, final)
    if kind == "number" then
      if find(text, "n", 1, true) then return false end -- nan or inf
    elseif find(concat(value, "", first, final), '[%c"\\/]') then
      return false
    else
      text = '"' .. text .. '"'
    end
    if first > 1 then text = "," .. text end
    count = count + 1
    out[count] = text
  end
  return true
end

local write_json

local function write_array(value, depth, last, kind)
  charge(last * ELEMENT)
  count = count + 1
  out[count] = "["
  local before = count
  if kind == "string" or kind == "number" and settings.precision == 14 then
    if joined(value, last, kind) then
      count = count + 1
      out[count] = "]"
      return
    end
    count = before
  end
  for position = 1, last do
    if position > 1 then
      count = count + 1
      out[count] = ","
    end
    write_json(rawget(value, position), depth)
  end
  count = count + 1
  out[count] = "]"
end

function write_json(value, depth)
  local kind = type(value)
  if kind == "string" then
    count = count + 1
    out[count] = quoted(value)
  elseif kind == "number" then
    count = count + 1
    out[count] = number(value)
  elseif kind == "boolean" then
    count = count + 1
    out[count] = value and "true" or "false"
  elseif value == nil or value == null then
    count = count + 1
    out[count] = "null"
  elseif kind ~= "table" then
    cannot(value, "type not supported")
  else
    depth = depth + 1
    if depth > settings.encode_depth then
      raise(format("Cannot serialise, excessive nesting (%d)", depth))
    end
    local fields, array, detail = survey(value)
    if array then return write_array(value, depth, fields, detail) end
    local last = detail and sparse_length(value, fields)
    if last then return write_array(value, depth, last) end
    local before = "{"
    for key, each in next, value do
      count = count + 1
      if type(each) == "string" and not find(each, '[%c"\\/]') then
        out[count] = before .. (names[key] or name_of(key)) .. '"' .. each .. '"'
      else
        out[count] = before .. (names[key] or name_of(key))
        write_json(each, depth)
      end
      before = ","
    end
    charge(fields * ELEMENT)
    count = count + 1
    out[count] = fields == 0 and "{}" or "}"
  end
end

local function encode(...)
  if select("#", ...) ~= 1 then raise("bad argument #1 to 'encode' (expected 1 argument)") end
  out, count, names = {}, 0, {}
  form = "%." .. settings.precision .. "g"
  write_json((...), 0)
  return written()
end

-- MessagePack -------------------------------------------------------------------------------------

local DEEPEST = 16

local HEADS = {}
for size = 0, 31 do HEADS[size] = char(0xA0 + size) end

-- Encode the non-negative integer `value` in 4 bytes, after the type byte `head`.
local function long(head, value)
  local low, middle = value % 256, value % 65536
  local high = (value - middle) / 65536
  return char(head, (high - high % 256) / 256, high % 256, (middle - low) / 256, low)
end

local function integer(value)
  if value >= 0 then
    if value < 128 then return char(value) end
    if value < 256 then return char(0xCC, value) end
    if value < 65536 then return char(0xCD, (value - value % 256) / 256, value % 256) end
    if value < 4294967296 then return long(0xCE, value) end
    return long(0xCF, floor(value / 4294967296)) .. long(0, value % 4294967296):sub(2)
  end
  if value >= -32 then return char(256 + value) end
  if value >= -128 then return char(0xD0, 256 + value) end
  if value >= -32768 then
    value = value + 65536
    return char(0xD1, (value - value % 256) / 256, value % 256)
  end
  if value >= -2147483648 then return long(0xD2, value + 4294967296) end
  return long(0xD3, floor(value / 4294967296) % 4294967296) .. long(0, value % 4294967296):sub(2)
end

-- Encode a number as a float; rare cases are left to Python.
local function fraction(value)
  local size = value < 0 and -value or value
  if not (size > 1e-300 and size < 1e300) then return put_numbers(value) end
  local digits, power = frexp(size)
  digits = (digits * 2 - 1) * 4503599627370496 -- 52 bits
  if digits % 536870912 == 0 then return put_numbers(value) end -- 4 bytes may be enough
  local low = digits % 4294967296
  local high = (digits - low) / 4294967296 + (power + (value < 0 and 3070 or 1022)) * 1048576
  local a, b, c, d = high / 16777216, high / 65536 % 256, high / 256 % 256, high % 256
  local e, f, g, h = low / 16777216, low / 65536 % 256, low / 256 % 256, low % 256
  return char(0xCB, a - a % 1, b - b % 1, c - c % 1, d, e - e % 1, f - f % 1, g - g % 1, h)
end

local function text_head(size)
  if size < 256 then return char(0xD9, size) end
  if size < 65536 then return char(0xDA, (size - size % 256) / 256, size % 256) end
  return long(0xDB, size)
end

-- Return the header for `size` elements, with the type byte `few`, `some` or `many` by size.
local function size_head(size, few, some, many)
  if size < 16 then return char(few + size) end
  if size < 65536 then return char(some, (size - size % 256) / 256, size % 256) end
  return long(many, size)
end

local function write_pack(value, depth)
  local kind = type(value)
  local piece
  if kind == "string" then
    local size = #value
    piece = (HEADS[size] or text_head(size)) .. value
  elseif kind == "number" then
    if value % 1 == 0 and value >= -9223372036854775808 and value < 9223372036854775808 then
      piece = integer(value)
    else
      piece = fraction(value)
    end
  elseif kind == "boolean" then
    piece = value and "\195" or "\194"
  elseif kind ~= "table" or depth == DEEPEST then
    piece = "\192"
  end
  count = count + 1
  if piece then
    out[count] = piece
    return
  end
  local size, array, detail = survey(value)
  charge(size * ELEMENT)
  if array then
    out[count] = size_head(size, 0x90, 0xDC, 0xDD)
    if detail == "number" then
      for first = 1, size, FEW do
        local final = first + FEW - 1
        count = count + 1
        out[count] = put_numbers(unpack(value, first, final < size and final or size))
      end
    elseif detail == "string" then
      local pieces, at = out, count
      for position = 1, size do
        local text = value[position]
        pieces[at + 1], pieces[at + 2] = HEADS[#text] or text_head(#text), text
        at = at + 2
      end
      count = at
    else
      for position = 1, size do write_pack(value[position], depth + 1) end
    end
    return
  end
  if detail then orderly(value) end
  out[count] = size == 0 and "\144" or size_head(size, 0x80, 0xDE, 0xDF)
  for key, each in next, value do
    local name = names[key]
    if name then
      count = count + 1
      out[count] = name
    else
      write_pack(key, depth + 1)
      if type(key) == "string" then names[key] = out[count] end
    end
    write_pack(each, depth + 1)
  end
end

local function pack(...)
  if select("#", ...) == 0 then
    raise("bad argument #0 to 'pack' (MessagePack pack needs input.)")
  end
  out, count, names = {}, 0, {}
  for position = 1, select("#", ...) do write_pack((select(position, ...)), 0) end
  return written()
end

-- Free what the last call has left.
local function forget()
  if count > 0 then out, count, names = {}, 0, {} end
end

return encode, pack, forget
