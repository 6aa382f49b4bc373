/* Stateless parsing and encoding of the commonest gRPC calls of etcd's clients. */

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

/* Translates a request from protobuf to the MessagePack map that a command carries. */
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

/* Returns the three frames of a response: `args` are those of `response` in native.pyi. */
static PyObject *make_response(PyObject *const *args)
{
    Word who, rest, headers, trailers;
    int64_t id, revision;
    PyObject *reply = args[2];
    if (!PyTuple_CheckExact(reply) || PyTuple_GET_SIZE(reply) != 2 || !number_of(args[0], &id)
        || !word_of(args[1], &who) || !number_of(PyTuple_GET_ITEM(reply, 0), &revision)
        || !word_of(PyTuple_GET_ITEM(reply, 1), &rest) || !word_of(args[3], &headers)
        || !word_of(args[4], &trailers))
        return NULL;
    uint8_t room[LONGEST_FIELD], *out;
    Word last = {room, (size_t)(put_field(room, REVISION, (uint64_t)revision) - room)};
    size_t header = who.size + last.size, message = 2 + header + rest.size, data = PREFIX + message;
    if (header > 0x7f || data > LONGEST_FRAME)
        return NULL;
    PyObject *frames = blank(3 * FRAME_HEAD + headers.size + data + trailers.size, &out);
    if (!frames)
        return NULL;
    out = put_word(put_frame_head(out, headers.size, HEADERS, END_HEADERS, (uint64_t)id), headers);
    out = put_big_endian(put_frame_head(out, data, DATA, 0, (uint64_t)id), PREFIX, message);
    out = put_word(put_word(put_word(put_field(out, HEADER, header), who), last), rest);
    out = put_frame_head(out, trailers.size, HEADERS, END_HEADERS | END_STREAM, (uint64_t)id);
    put_word(out, trailers);
    return frames;
}
