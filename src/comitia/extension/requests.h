/* Reads the commonest requests of ZooKeeper's and etcd's clients, and the records of etcd's keys.
 *
 * Like formats.h, this file needs no Python, accepts only the usual forms, and is fuzzed.
 */

#define WORD(text) ((Word){(const uint8_t *)text, sizeof text - 1})

/* Advances `in` past `word`, if it comes next; returns whether it did. */
static inline bool skip(Reader *in, Word word)
{
    return word.size <= left(in) && !memcmp(in->at, word.at, word.size)
           && take_word(in, word.size, &word);
}

static inline Reader reading(Word word) { return (Reader){word.at, word.at + word.size}; }

/* -- ZooKeeper -- */

#define ANY_VERSION 0xffffffffu /* -1, also the length of missing data */

/* The fields of `machine.SENDER` that a write needs. */
typedef struct {
    Word session;
    uint64_t attachment, serial;
    bool prompt;
} Sender;

typedef struct {
    Word whole, above, name; /* a path, and its parts before and after the last slash */
} Path;

typedef struct {
    Path path;
    Word data; /* with its length */
    uint64_t version;
} SetData;

static inline bool read_sender(Word word, Sender *sender)
{
    Reader in = reading(word);
    if (!take_word(&in, 8, &sender->session) || !take_big_endian(&in, 8, &sender->attachment)
        || !take_big_endian(&in, 8, &sender->serial) || left(&in) != 2)
        return false;
    sender->prompt = in.at[1];
    return true;
}

static inline bool take_path(Reader *in, Path *path)
{
    uint64_t size;
    if (!take_big_endian(in, 4, &size) || size >> 31 || !take_word(in, size, &path->whole))
        return false;
    const uint8_t *at = path->whole.at;
    for (size_t behind = path->whole.size; behind; behind--)
        if (at[behind - 1] == '/') {
            path->above = (Word){at, behind - 1};
            path->name = (Word){at + behind, path->whole.size - behind};
            return true;
        }
    return false;
}

static inline bool read_set_data(Word word, SetData *request)
{
    Reader in = reading(word);
    uint64_t size;
    if (!take_path(&in, &request->path))
        return false;
    Reader data = in;
    return take_big_endian(&data, 4, &size)
           && take_word(&in, 4 + (size == ANY_VERSION ? 0 : size), &request->data)
           && take_big_endian(&in, 4, &request->version) && !left(&in);
}

/* Reads a getData that sets no watch. */
static inline bool read_get_data(Word word, Path *path)
{
    Reader in = reading(word);
    return take_path(&in, path) && skip(&in, WORD("\0")) && !left(&in);
}

/* -- etcd -- */

/* The tags of the fields of a KeyValue; the first two are also those of Put and Range. */
enum { KEY = 0x0a, SECOND = 0x12, CREATE_REVISION = 0x10, MOD_REVISION = 0x18, KEY_VERSION = 0x20 };
enum { VALUE = 0x2a, LEASE = 0x30, LONGEST_FIELD = 11 };
enum { HEADER = 0x0a, REVISION = 0x18 }; /* the tags of a response's header, and of its revision */

/* A KeyValue without its value. */
typedef struct {
    Word key;
    uint64_t create, mod, version, lease;
} Record;

/* Reads a protobuf field with the given tag: its varint value, or its length. */
static inline bool take_field(Reader *in, uint8_t tag, uint64_t *number)
{
    if (!left(in) || *in->at++ != tag)
        return false;
    *number = 0;
    for (int shift = 0; shift < 64 && left(in); shift += 7) {
        *number |= (uint64_t)(*in->at & 0x7f) << shift;
        if (*in->at++ < 0x80)
            return true;
    }
    return false;
}

static inline bool take_delimited(Reader *in, uint8_t tag, Word *word)
{
    uint64_t size;
    return take_field(in, tag, &size) && take_word(in, size, word);
}

static inline uint8_t *put_field(uint8_t *out, uint8_t tag, uint64_t number)
{
    for (*out++ = tag; number > 0x7f; number >>= 7)
        *out++ = (uint8_t)(number | 0x80);
    *out++ = (uint8_t)number;
    return out;
}

/* Reads the record of a live key: see machines/etcd/record_encoding.py. */
static inline bool read_record(Word word, Record *record)
{
    Reader in = reading(word);
    record->lease = 0;
    return take_delimited(&in, KEY, &record->key)
           && take_field(&in, CREATE_REVISION, &record->create)
           && take_field(&in, MOD_REVISION, &record->mod)
           && take_field(&in, KEY_VERSION, &record->version)
           && (!left(&in) || *in.at != LEASE || take_field(&in, LEASE, &record->lease));
}

/* Reads a MessagePack map that has a key and at most a value. */
static inline bool take_key_map(Reader *in, Word *key, Word *value)
{
    *value = (Word){in->at, 0};
    bool both = skip(in, WORD("\x82"));
    return (both || skip(in, WORD("\x81"))) && skip(in, WORD("\xa3key")) && unpack_word(in, key)
           && key->size && (!both || (skip(in, WORD("\xa5value")) && unpack_word(in, value)));
}

/* Reads the request of a plain PUT or RANGE. */
static inline bool read_key_map(Word word, Word *key, Word *value)
{
    Reader in = reading(word);
    return take_key_map(&in, key, value) && !left(&in);
}

/* Reads the request of a TXN that is an *update*, as Kubernetes writes its objects: it puts a key
 * whose mod_revision is `expected`, and otherwise at most reads that key.
 */
static inline bool read_update(Word word, Word *key, Word *value, uint64_t *expected)
{
    Reader in = reading(word);
    Word other, ignored;
    bool reads = skip(&in, WORD("\x83"));
    return (reads || skip(&in, WORD("\x82")))
           && skip(&in, WORD("\xa7" "compare\x91\x83\xa6target\x02\xa3key"))
           && unpack_word(&in, &other) && skip(&in, WORD("\xacmod_revision"))
           && unpack_unsigned(&in, expected)
           && skip(&in, WORD("\xa7success\x91\x81\xabrequest_put"))
           && take_key_map(&in, key, value) && same(*key, other)
           && (!reads
               || (skip(&in, WORD("\xa7" "failure\x91\x81\xadrequest_range"))
                   && take_key_map(&in, &other, &ignored) && same(*key, other)))
           && !left(&in);
}

/* -- gRPC -- */

enum { FRAME_HEAD = 9, LONGEST_FRAME = 16384, PREFIX = 5 };
enum { DATA = 0, HEADERS = 1, END_STREAM = 0x1, END_HEADERS = 0x4 };

/* An HTTP/2 stream whose request is one HEADERS frame and one DATA frame. */
typedef struct {
    uint64_t id;
    Word block, body;
} WholeStream;

static inline bool take_frame(Reader *in, int kind, int flags, uint64_t *id, Word *payload)
{
    uint64_t size, both;
    return take_big_endian(in, 3, &size) && size <= LONGEST_FRAME && take_big_endian(in, 2, &both)
           && both == (uint64_t)(kind << 8 | flags) && take_big_endian(in, 4, id)
           && take_word(in, size, payload);
}

static inline uint8_t *put_frame_head(uint8_t *out, size_t size, int kind, int flags, uint64_t id)
{
    out = put_big_endian(put_big_endian(out, 3, size), 2, (uint64_t)(kind << 8 | flags));
    return put_big_endian(out, 4, id);
}

static inline bool read_whole_stream(Word word, WholeStream *stream)
{
    Reader in = reading(word);
    uint64_t id;
    return take_frame(&in, HEADERS, END_HEADERS, &stream->id, &stream->block)
           && take_frame(&in, DATA, END_STREAM, &id, &stream->body) && !left(&in)
           && id == stream->id && id % 2 && !(id >> 31);
}

/* Reads a gRPC message with a key and an optional second field (`second->at` is NULL without). */
static inline bool read_key_message(Word body, Word *key, Word *second)
{
    Reader in = reading(body);
    uint64_t size;
    *second = (Word){NULL, 0};
    return take_big_endian(&in, PREFIX, &size) && size == left(&in) && take_delimited(&in, KEY, key)
           && (!left(&in) || (take_delimited(&in, SECOND, second) && !left(&in)));
}
