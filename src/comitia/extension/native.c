/* The module `comitia.extension.native`; native.pyi describes what it offers. */

#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include "formats.h"
#include "requests.h"

#include "objects.h"

#include "etcd.h"
#include "grpc.h"
#include "keys.h"
#include "zookeeper.h"

#define LONGEST_PORTION (1 << 20) /* bytes: below every limit on the size of a command */
#define BATCH_NUMBERS 5          /* the fields of `sessions.Batch` before its commands */

/* -- Names: each of KINDS in capitals, then in small letters -- */

#define NAME_COUNT ((int)(2 * sizeof KINDS / sizeof *KINDS))
static PyObject *NAMES[NAME_COUNT];

static bool prepare_names(void)
{
    for (int name = 0; name < NAME_COUNT; name += 2)
        if (!(NAMES[name] = PyBytes_FromString(KINDS[name / 2].name))
            || !(NAMES[name + 1] = PyObject_CallMethod(NAMES[name], "lower", NULL)))
            return false;
    return true;
}

/* Returns the number of a command's name; -1 if it is unknown, or the command has no key. */
static int name_of(Head head)
{
    for (int name = 0; head.words > 1 && name < NAME_COUNT; name++)
        if ((size_t)PyBytes_GET_SIZE(NAMES[name]) == head.name.size
            && !memcmp(PyBytes_AS_STRING(NAMES[name]), head.name.at, head.name.size))
            return name;
    return -1;
}

/* -- Packed: commands in MessagePack, which behave like a list of lists of bytes -- */

typedef struct {
    size_t start; /* in `data` */
    int name;
} Mark;

typedef struct {
    PyObject_HEAD
    uint8_t *data; /* whole commands, all of which were checked */
    Mark *marks;   /* one for each command */
    size_t size, count, data_room, marks_room;
    bool writes;
} Packed;

static PyTypeObject PackedType;

/* Returns `memory` with room for `wanted` items, perhaps moved; NULL if memory ran out. */
static void *enlarged(void *memory, size_t *room, size_t wanted, size_t item_size)
{
    if (memory && wanted <= *room)
        return memory;
    wanted = Py_MAX(wanted, 2 * *room);
    if (wanted > (size_t)PY_SSIZE_T_MAX / item_size
        || !(memory = PyMem_Realloc(memory, wanted * item_size)))
        return PyErr_NoMemory();
    *room = wanted;
    return memory;
}

/* Makes room for this many more bytes and commands. */
static bool reserve(Packed *self, size_t size, size_t count)
{
    void *memory = enlarged(self->data, &self->data_room, self->size + size, 1);
    if (!memory)
        return false;
    self->data = memory;
    memory = enlarged(self->marks, &self->marks_room, self->count + count, sizeof(Mark));
    if (memory)
        self->marks = memory;
    return memory != NULL;
}

static Packed *new_packed(size_t size, size_t count)
{
    Packed *self = (Packed *)PackedType.tp_alloc(&PackedType, 0);
    if (self && !reserve(self, size, count))
        Py_CLEAR(self);
    return self;
}

static void packed_free(PyObject *object)
{
    PyMem_Free(((Packed *)object)->data);
    PyMem_Free(((Packed *)object)->marks);
    Py_TYPE(object)->tp_free(object);
}

/* Gives up `self`: returns None, which leaves the bytes to Python, or passes on an exception. */
static PyObject *declined(Packed *self)
{
    Py_XDECREF(self);
    return or_none(NULL);
}

/* Sets `in` to the first word of a command, and returns the number of its words. */
static size_t open_command(const Packed *self, size_t place, Reader *in)
{
    uint64_t words = 0;
    *in = (Reader){self->data + self->marks[place].start, self->data + self->size};
    unpack_array(in, &words);
    return (size_t)words;
}

static Py_ssize_t packed_length(PyObject *self) { return (Py_ssize_t)((Packed *)self)->count; }

static PyObject *packed_item(PyObject *object, Py_ssize_t place)
{
    Packed *self = (Packed *)object;
    if (place < 0 || (size_t)place >= self->count)
        return PyErr_Format(PyExc_IndexError, "no command %zd", place);
    Reader in;
    Py_ssize_t words = (Py_ssize_t)open_command(self, (size_t)place, &in);
    PyObject *command = PyList_New(words);
    for (Py_ssize_t number = 0; command && number < words; number++) {
        Word word = next_word(&in);
        PyObject *bytes = number ? bytes_of(word) : Py_NewRef(NAMES[self->marks[place].name]);
        if (bytes)
            PyList_SET_ITEM(command, number, bytes);
        else
            Py_CLEAR(command);
    }
    return command;
}

/* Calls `function` with a list of the commands, and `other`. */
static PyObject *as_list(PyObject *self, binaryfunc function, PyObject *other)
{
    PyObject *list = PySequence_List(self);
    PyObject *result = list ? function(list, other) : NULL;
    Py_XDECREF(list);
    return result;
}

static PyObject *packed_subscript(PyObject *self, PyObject *where)
{
    if (PySlice_Check(where))
        return as_list(self, PyObject_GetItem, where);
    Py_ssize_t place = PyNumber_AsSsize_t(where, PyExc_IndexError);
    return place == -1 && PyErr_Occurred() ? NULL : PySequence_GetItem(self, place);
}

static PyObject *packed_compare(PyObject *self, PyObject *other, int how)
{
    PyObject *list = PySequence_List(self);
    PyObject *result = list ? PyObject_RichCompare(list, other, how) : NULL;
    Py_XDECREF(list);
    return result;
}

static PyObject *packed_extend(PyObject *object, PyObject *more)
{
    if (!Py_IS_TYPE(more, &PackedType) || more == object)
        return as_list(object, PySequence_InPlaceConcat, more);
    Packed *self = (Packed *)object, *other = (Packed *)more;
    if (!reserve(self, other->size, other->count))
        return NULL;
    for (size_t place = 0; place < other->count; place++) {
        Mark mark = other->marks[place];
        self->marks[self->count++] = (Mark){self->size + mark.start, mark.name};
    }
    memcpy(self->data + self->size, other->data, other->size);
    self->size += other->size;
    self->writes |= other->writes;
    return Py_NewRef(object);
}

static PyObject *packed_names(PyObject *object, PyObject *Py_UNUSED(nothing))
{
    Packed *self = (Packed *)object;
    size_t counts[NAME_COUNT] = {0};
    for (size_t place = 0; place < self->count; place++)
        counts[self->marks[place].name]++;
    PyObject *found = PyDict_New();
    for (int name = 0; found && name < NAME_COUNT; name++) {
        if (!counts[name])
            continue;
        PyObject *count = PyLong_FromSize_t(counts[name]);
        if (!count || PyDict_SetItem(found, NAMES[name], count) < 0)
            Py_CLEAR(found);
        Py_XDECREF(count);
    }
    return found;
}

static PyObject *packed_encoded(PyObject *object, PyObject *Py_UNUSED(nothing))
{
    Packed *self = (Packed *)object;
    uint8_t header[LONGEST_HEADER];
    size_t size = (size_t)(pack_array(header, self->count) - header);
    PyObject *bytes = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)(size + self->size));
    if (bytes) {
        memcpy(PyBytes_AS_STRING(bytes), header, size);
        memcpy(PyBytes_AS_STRING(bytes) + size, self->data, self->size);
    }
    return bytes;
}

static PyObject *packed_writes(PyObject *self, void *Py_UNUSED(nothing))
{
    return PyBool_FromLong(((Packed *)self)->writes);
}

static PyObject *packed_last(PyObject *object, void *Py_UNUSED(nothing))
{
    Packed *self = (Packed *)object;
    return Py_NewRef(NAMES[self->marks[self->count - 1].name]);
}

/* -- Execution -- */

typedef struct {
    Keyspace db;
    PyObject *otherwise; /* executes a list of commands in Python */
    PyObject *passed;    /* the list of commands that wait for it */
    PyObject *replies;
} Run;

/* Appends a new reference to `list`; NULL stands for an exception. */
static bool append(PyObject *list, PyObject *item)
{
    bool appended = item && PyList_Append(list, item) == 0;
    Py_XDECREF(item);
    return appended;
}

/* Has Python execute the commands that were passed to it. */
static bool catch_up(Run *run)
{
    if (!PyList_GET_SIZE(run->passed))
        return true;
    PyObject *replies = PyObject_CallOneArg(run->otherwise, run->passed);
    bool done = replies
                && PyList_SetSlice(run->replies, PY_SSIZE_T_MAX, PY_SSIZE_T_MAX, replies) == 0
                && PyList_SetSlice(run->passed, 0, PY_SSIZE_T_MAX, NULL) == 0;
    Py_XDECREF(replies);
    return done;
}

static bool execute_one(Packed *self, size_t place, const Key *key, Run *run)
{
    PyObject *(*function)(const Keyspace *, Call *) = KINDS[self->marks[place].name / 2].function;
    if (function) {
        if (!catch_up(run)) /* this command must see the effects of all before it */
            return false;
        Call call = {.key = key};
        call.more = open_command(self, place, &call.rest) - 2;
        next_word(&call.rest);
        next_word(&call.rest);
        PyObject *reply = function(&run->db, &call);
        if (reply || PyErr_Occurred())
            return append(run->replies, reply);
    }
    return append(run->passed, packed_item((PyObject *)self, (Py_ssize_t)place));
}

static bool execute_group(Packed *self, size_t first, size_t count, Run *run)
{
    Key keys[GROUP];
    size_t made = 0, done = 0;
    for (Reader in; made < count; made++) {
        open_command(self, first + made, &in);
        next_word(&in);
        if (!make_key(next_word(&in), &keys[made]))
            break;
    }
    if (made == count) {
        prefetch(&run->db, keys, count);
        while (done < count && execute_one(self, first + done, &keys[done], run))
            done++;
    }
    while (made)
        Py_DECREF(keys[--made].bytes);
    return done == count && catch_up(run);
}

static PyObject *packed_execute(PyObject *object, PyObject *args)
{
    Packed *self = (Packed *)object;
    Py_ssize_t start, stop;
    Run run;
    Keyspace *db = &run.db;
    if (!PyArg_ParseTuple(args, "nnO!O!O!O!O!O", &start, &stop, &PyList_Type, &db->shards,
                          &PyDict_Type, &db->deadlines, &PyDict_Type, &db->frozen, &PyList_Type,
                          &db->ears, &PyLong_Type, &db->time_ms, &run.otherwise))
        return NULL;
    if (start < 0 || PyList_GET_SIZE(db->shards) != SHARDS)
        return PyErr_Format(PyExc_ValueError, "want a start from 0 on, and %d shards", SHARDS);
    stop = Py_MIN(stop, (Py_ssize_t)self->count);
    run.passed = PyList_New(0);
    run.replies = run.passed ? PyList_New(0) : NULL;
    for (; run.replies && start < stop; start += GROUP)
        if (!execute_group(self, (size_t)start, (size_t)Py_MIN(GROUP, stop - start), &run))
            Py_CLEAR(run.replies);
    Py_XDECREF(run.passed);
    return run.replies;
}

static PyTypeObject PackedType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "comitia.extension.native.Packed",
    .tp_basicsize = sizeof(Packed),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_DISALLOW_INSTANTIATION,
    .tp_dealloc = packed_free,
    .tp_richcompare = packed_compare,
    .tp_as_sequence = &(PySequenceMethods){
        .sq_length = packed_length, .sq_item = packed_item, .sq_inplace_concat = packed_extend},
    .tp_as_mapping = &(PyMappingMethods){.mp_subscript = packed_subscript},
    .tp_methods = (PyMethodDef[]){
        {"names", packed_names, METH_NOARGS, NULL},
        {"encoded", packed_encoded, METH_NOARGS, NULL},
        {"execute", packed_execute, METH_VARARGS, NULL},
        {0}},
    .tp_getset = (PyGetSetDef[]){
        {"writes", packed_writes, NULL, NULL, NULL},
        {"last", packed_last, NULL, NULL, NULL},
        {0}},
};

/* -- From clients, and from the log -- */

static Reader reader_of(PyObject *bytes)
{
    const uint8_t *at = (const uint8_t *)PyBytes_AS_STRING(bytes);
    return (Reader){at, at + PyBytes_GET_SIZE(bytes)};
}

/* Does `plain` (see serve/redis/access.py) allow this command?  Notes whether it writes. */
static bool is_allowed(PyObject *plain, int name, size_t words, bool *writes)
{
    PyObject *rule = PyDict_GetItemWithError(plain, NAMES[name]);
    if (!rule || !PyTuple_Check(rule) || PyTuple_GET_SIZE(rule) != 3)
        return false;
    *writes |= PyTuple_GET_ITEM(rule, 0) != Py_False;
    Py_ssize_t least = PyLong_AsSsize_t(PyTuple_GET_ITEM(rule, 1));
    Py_ssize_t most = least < 0 ? -1 : PyLong_AsSsize_t(PyTuple_GET_ITEM(rule, 2));
    return least <= (Py_ssize_t)words && (Py_ssize_t)words <= most;
}

static PyObject *parse(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count)
{
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "want the data and the plain commands");
    if (!PyBytes_CheckExact(args[0]) || !PyDict_CheckExact(args[1]))
        Py_RETURN_NONE;
    Reader in = reader_of(args[0]);
    Packed *self = left(&in) && left(&in) <= LONGEST_PORTION ? new_packed(left(&in), 16) : NULL;
    while (self && left(&in)) {
        Head head = {0};
        uint8_t *out = self->data + self->size;
        int name = translate_command(&in, &out, &head) ? name_of(head) : -1;
        if (name < 0 || !is_allowed(args[1], name, head.words, &self->writes)
            || !reserve(self, 0, 1))
            return declined(self);
        self->marks[self->count++] = (Mark){self->size, name};
        self->size = (size_t)(out - self->data);
    }
    return self ? (PyObject *)self : declined(NULL);
}

static PyObject *unpack(PyObject *Py_UNUSED(module), PyObject *value)
{
    if (!PyBytes_CheckExact(value))
        Py_RETURN_NONE;
    Reader in = reader_of(value);
    uint64_t count, numbers[BATCH_NUMBERS];
    bool fits = unpack_array(&in, &count) && count == BATCH_NUMBERS + 1;
    for (int field = 0; fits && field < BATCH_NUMBERS; field++)
        fits = unpack_unsigned(&in, &numbers[field]);
    if (!fits || !unpack_array(&in, &count) || !count)
        Py_RETURN_NONE;
    const uint8_t *first = in.at;
    Packed *self = new_packed(0, 1); /* grows with the commands that are really there */
    while (self && self->count < count) {
        Head head;
        size_t start = (size_t)(in.at - first);
        int name = unpack_command(&in, &head) ? name_of(head) : -1;
        if (name < 0 || !reserve(self, 0, 1))
            return declined(self);
        self->marks[self->count++] = (Mark){start, name};
    }
    if (!self || left(&in) || !reserve(self, (size_t)(in.at - first), 0))
        return declined(self);
    self->size = (size_t)(in.at - first);
    self->writes = true;
    memcpy(self->data, first, self->size);
    typedef unsigned long long K;
    return Py_BuildValue("KKKKKN", (K)numbers[0], (K)numbers[1], (K)numbers[2], (K)numbers[3],
                         (K)numbers[4], self);
}

/* -- Replies -- */

typedef struct {
    char *bytes; /* NULL while the size is measured */
    size_t size;
    bool resp2;
} Output;

static void put(Output *out, const void *bytes, size_t size)
{
    if (out->bytes)
        memcpy(out->bytes + out->size, bytes, size);
    out->size += size;
}

static void put_line(Output *out, char sign, int64_t number)
{
    uint8_t room[20];
    Word digits = digits_of(number, room + sizeof room);
    put(out, &sign, 1);
    put(out, digits.at, digits.size);
    put(out, "\r\n", 2);
}

/* Encodes a list of replies, as wire/resp.py does; returns false if one of them is unusual. */
static bool put_replies(Output *out, PyObject *replies, bool nested)
{
    for (Py_ssize_t place = 0; place < PyList_GET_SIZE(replies); place++) {
        PyObject *reply = PyList_GET_ITEM(replies, place);
        if (reply == OK) {
            put(out, "+OK\r\n", 5);
        } else if (PyBytes_CheckExact(reply)) {
            put_line(out, '$', PyBytes_GET_SIZE(reply));
            put(out, PyBytes_AS_STRING(reply), (size_t)PyBytes_GET_SIZE(reply));
            put(out, "\r\n", 2);
        } else if (reply == Py_None) {
            put(out, out->resp2 ? "$-1\r\n" : "_\r\n", out->resp2 ? 5 : 3);
        } else if (PyLong_CheckExact(reply)) {
            int overflow;
            put_line(out, ':', PyLong_AsLongLongAndOverflow(reply, &overflow));
            if (overflow)
                return false;
        } else if (PyList_CheckExact(reply) && !nested) {
            put_line(out, '*', PyList_GET_SIZE(reply));
            if (!put_replies(out, reply, true))
                return false;
        } else {
            return false;
        }
    }
    return true;
}

static PyObject *join(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count)
{
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "want the replies and the version of RESP");
    long version = PyLong_AsLong(args[1]);
    Output out = {NULL, 0, version == 2};
    if (version < 0 || !PyList_CheckExact(args[0]) || !put_replies(&out, args[0], false))
        return declined(NULL);
    PyObject *bytes = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)out.size);
    if (bytes) { /* no Python code has run since the first pass, so the replies are the same */
        out = (Output){PyBytes_AS_STRING(bytes), 0, out.resp2};
        put_replies(&out, args[0], false);
    }
    return bytes;
}

static PyObject *misses(PyObject *Py_UNUSED(module), PyObject *replies)
{
    if (!PyList_CheckExact(replies))
        Py_RETURN_NONE;
    Py_ssize_t count = 0;
    for (Py_ssize_t place = 0; place < PyList_GET_SIZE(replies); place++) {
        PyObject *reply = PyList_GET_ITEM(replies, place);
        if (reply == Py_None)
            count++;
        else if (reply != OK && !PyBytes_CheckExact(reply) && !PyLong_CheckExact(reply))
            Py_RETURN_NONE;
    }
    return PyLong_FromSsize_t(count);
}

/* -- ZooKeeper and etcd -- */

/* Defines the function `name` of the module, whose result is `call`. */
#define FUNCTION(name, arguments, call)                                                           \
    static PyObject *name(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count)   \
    {                                                                                             \
        if (count != arguments)                                                                   \
            return PyErr_Format(PyExc_TypeError, #name " takes " #arguments " arguments");        \
        return or_none(call);                                                                     \
    }
#define FAST(name) {#name, (PyCFunction)(void (*)(void))name, METH_FASTCALL, NULL}

FUNCTION(zookeeper_writes, 5, set_all_data(args[0], args[1], args[2], args[3], args[4]))
FUNCTION(zookeeper_data, 2, get_data(args[0], args[1]))
FUNCTION(etcd_commands, 4, execute_keys(args[0], args[1], args[2], args[3]))
FUNCTION(whole_stream, 1, split_stream(args[0]))
FUNCTION(key_request, 2, translate_request(args[0], args[1]))
FUNCTION(response, 3, make_response(args[0], args[1], args[2]))
FUNCTION(response_frames, 4, make_frames(args[0], args + 1))
FUNCTION(following, 4, record_after(args[0], args[1], args[2], args[3]))

/* -- The module -- */

static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT,
    .m_name = "comitia.extension.native",
    .m_size = -1,
    .m_methods = (PyMethodDef[]){
        FAST(parse),
        {"unpack", unpack, METH_O, NULL},
        FAST(join),
        {"misses", misses, METH_O, NULL},
        FAST(zookeeper_writes),
        FAST(zookeeper_data),
        FAST(etcd_commands),
        FAST(whole_stream),
        FAST(key_request),
        FAST(response),
        FAST(response_frames),
        FAST(following),
        {0}},
};

PyMODINIT_FUNC PyInit_native(void)
{
    bool prepared = prepare_objects() && prepare_keys() && prepare_names();
    PyObject *module = prepared ? PyModule_Create(&definition) : NULL;
    if (module
        && (PyModule_AddType(module, &PackedType) < 0
            || PyModule_AddObjectRef(module, "PREFETCHES", PREFETCHES ? Py_True : Py_False) < 0
            || PyModule_AddStringConstant(module, "SOURCES", SOURCES) < 0))
        Py_CLEAR(module);
    return module;
}
