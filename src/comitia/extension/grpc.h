/* The bytes of the commonest calls of etcd's clients; these functions keep no state. */

static PyObject *split_stream(PyObject *data)
{
    Word bytes;
    WholeStream stream;
    if (!word_of(data, &bytes) || !read_whole_stream(bytes, &stream))
        return NULL;
    OWNED id = PyLong_FromUnsignedLongLong(stream.id);
    OWNED block = id ? bytes_of(stream.block) : NULL;
    OWNED body = block ? bytes_of(stream.body) : NULL;
    return body ? PyTuple_Pack(3, id, block, body) : NULL;
}

/* Translates a request from protobuf to the map of MessagePack that a command carries. */
static PyObject *translate_request(PyObject *data, PyObject *may_have_value)
{
    Word body, key, value;
    if (!word_of(data, &body) || body.size > LONGEST_FRAME || !read_key_message(body, &key, &value)
        || (value.at && may_have_value != Py_True))
        return NULL;
    uint8_t room[LONGEST_FRAME + 32];
    uint8_t *out = put_header(room, value.at ? 0x82 : 0x81, 0, 0);
    out = pack_word(put_word(out, WORD("\xa3key")), key);
    out = value.at ? pack_word(put_word(out, WORD("\xa5value")), value) : out;
    return bytes_of((Word){room, (size_t)(out - room)});
}

/* Returns one message of gRPC: etcd's header, from `who` and the revision, and the rest. */
static PyObject *make_response(PyObject *fields, PyObject *number, PyObject *response)
{
    Word who, rest;
    int64_t revision;
    uint8_t last[LONGEST_FIELD], *out;
    if (!word_of(fields, &who) || who.size > 100 || !number_of(number, &revision)
        || !word_of(response, &rest) || rest.size > LONGEST_FRAME)
        return NULL;
    Word behind = {last, (size_t)(put_field(last, MOD_REVISION, (uint64_t)revision) - last)};
    size_t size = 2 + who.size + behind.size + rest.size;
    PyObject *message = blank(PREFIX + size, &out);
    if (message) {
        out = put_field(put_big_endian(out, PREFIX, size), KEY, who.size + behind.size);
        put_word(put_word(put_word(out, who), behind), rest);
    }
    return message;
}

/* Returns the three frames of a whole response: `parts` are its headers, data and trailers. */
static PyObject *make_frames(PyObject *stream, PyObject *const *parts)
{
    static const int kinds[] = {HEADERS, DATA, HEADERS};
    static const int flags[] = {END_HEADERS, 0, END_HEADERS | END_STREAM};
    Word words[3];
    int64_t id;
    uint8_t *out;
    size_t size = 3 * FRAME_HEAD;
    for (int part = 0; part < 3; size += words[part++].size)
        if (!word_of(parts[part], words + part) || words[part].size > LONGEST_FRAME)
            return NULL;
    PyObject *frames = number_of(stream, &id) ? blank(size, &out) : NULL;
    for (int part = 0; frames && part < 3; part++) {
        out = put_frame_head(out, words[part].size, kinds[part], flags[part], (uint64_t)id);
        out = put_word(out, words[part]);
    }
    return frames;
}
