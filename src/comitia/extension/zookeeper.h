/* Fast paths for setData and getData, on the objects of `comitia.machines.zookeeper`.
 *
 * Both fall back to Python for a request that fails, and for an `ExtendedNode`.  A write makes all
 * checks before its first change: after that, only a lack of memory can stop it.
 */

/* The constants of tree.py. */
enum { MAX_INLINE_DATA = 4096, OLD_TIME_BITS = 20, SHORT_NODE = 0x80, DATA_CHANGED = 3 };
/* The offsets of a Stat's fields; its size, and that of the zxid and error before a reply. */
enum { CZXID = 0, MZXID = 8, CTIME = 16, MTIME = 24, VERSION = 32, LENGTH = 52, PZXID = 60 };
enum { STAT = 68, RESULT = 12 };

/* The attributes of a `DataTree`, cached during a run of writes. */
typedef struct {
    PyObject *directories, *frozen, *changes;
    int64_t zxid, time_ms, time_bits, size;
} Tree;

/* Finds the data and Stat of a stored node; in the short form, the Stat follows from the zxid. */
static bool read_node(PyObject *stored, int64_t time_bits, Word *data, uint8_t *stat)
{
    Word node;
    if (!word_of(stored, &node) || node.size < 9)
        return false;
    if (node.at[0] != SHORT_NODE) {
        *data = (Word){node.at + 4, node.size - 4 - STAT};
        return node.size >= 4 + STAT && memcpy(stat, node.at + node.size - STAT, STAT);
    }
    *data = (Word){node.at + 9, node.size - 9};
    uint64_t zxid = big_endian(node.at + 1, 8);
    memset(stat, 0, STAT);
    put_big_endian(put_big_endian(stat + CZXID, 8, zxid), 8, zxid);
    put_big_endian(put_big_endian(stat + CTIME, 8, zxid >> time_bits), 8, zxid >> time_bits);
    put_big_endian(stat + LENGTH, 4, data->size);
    put_big_endian(stat + PZXID, 8, zxid);
    return !(zxid >> 63);
}

/* Returns the directory of this name, borrowed, unless it is among the `frozen` ones. */
static PyObject *directory_of(PyObject *directories, Word path, PyObject *frozen)
{
    OWNED above = bytes_of(path);
    PyObject *directory = above ? PyDict_GetItemWithError(directories, above) : NULL;
    if (!directory || !PyDict_CheckExact(directory))
        return NULL;
    return frozen && PyDict_GetItemWithError(frozen, above) == directory ? NULL : directory;
}

static PyObject *get_data(PyObject *directories, PyObject *fields, PyObject *shift)
{
    Word request, data;
    Path path;
    uint8_t stat[STAT], *out;
    long time_bits = PyLong_CheckExact(shift) ? PyLong_AsLong(shift) : -1;
    if (time_bits < 0 || time_bits > OLD_TIME_BITS || !PyDict_CheckExact(directories)
        || !word_of(fields, &request) || !read_get_data(request, &path))
        return NULL;
    PyObject *directory = directory_of(directories, path.above, NULL);
    OWNED name = directory ? bytes_of(path.name) : NULL;
    PyObject *node = name ? PyDict_GetItemWithError(directory, name) : NULL;
    if (!read_node(node, time_bits, &data, stat))
        return NULL;
    if ((uint8_t)PyBytes_AS_STRING(node)[0] != SHORT_NODE)
        return Py_NewRef(node);
    PyObject *whole = blank(4 + data.size + STAT, &out);
    if (whole)
        put_word(put_word(put_big_endian(out, 4, data.size), data), (Word){stat, STAT});
    return whole;
}

/* Returns the session, if this write is the next one of its connection. */
static PyObject *session_of(PyObject *sessions, const Sender *sender)
{
    int64_t attachment, serial;
    OWNED name = bytes_of(sender->session);
    OWNED session = name ? Py_XNewRef(PyDict_GetItemWithError(sessions, name)) : NULL;
    bool next = session && get_number(session, ATTRIBUTE.attachment, &attachment)
                && get_number(session, ATTRIBUTE.serial, &serial)
                && (uint64_t)attachment == sender->attachment && (uint64_t)serial == sender->serial;
    return next ? Py_NewRef(session) : NULL;
}

/* Executes one command, and returns its reply. */
static PyObject *set_data(Tree *tree, PyObject *sessions, const Word *words, Sender *sender)
{
    Word old;
    SetData request;
    uint8_t stat[STAT], *out;
    if (!read_sender(words[1], sender) || !read_set_data(words[2], &request)
        || request.data.size > MAX_INLINE_DATA)
        return NULL;
    OWNED session = session_of(sessions, sender);
    OWNED directory
        = session ? Py_XNewRef(directory_of(tree->directories, request.path.above, tree->frozen))
                  : NULL;
    OWNED name = directory ? bytes_of(request.path.name) : NULL;
    if (!name || !read_node(PyDict_GetItemWithError(directory, name), tree->time_bits, &old, stat))
        return NULL;
    uint64_t version = big_endian(stat + VERSION, 4);
    if (request.version != ANY_VERSION && request.version != version)
        return NULL;

    tree->zxid = Py_MAX(tree->zxid + 1, tree->time_ms << tree->time_bits);
    tree->size += (int64_t)request.data.size - 4 - (int32_t)big_endian(stat + LENGTH, 4);
    put_big_endian(stat + MZXID, 8, (uint64_t)tree->zxid);
    put_big_endian(stat + MTIME, 8, (uint64_t)tree->time_ms);
    put_big_endian(stat + VERSION, 4, version + 1);
    put_big_endian(stat + LENGTH, 4, request.data.size - 4);
    uint8_t result[RESULT + STAT] = {0};
    put_big_endian(result, 8, (uint64_t)tree->zxid);
    memcpy(result + RESULT, stat, STAT);

    OWNED reply = bytes_of((Word){result, sizeof result});
    OWNED zxid = reply ? PyLong_FromLongLong(tree->zxid) : NULL;
    OWNED kind = zxid ? PyLong_FromLong(DATA_CHANGED) : NULL;
    OWNED path = kind ? bytes_of(request.path.whole) : NULL;
    OWNED change = path ? PyTuple_Pack(4, zxid, kind, path, EMPTY) : NULL;
    OWNED node = change ? blank(request.data.size + STAT, &out) : NULL;
    if (!node)
        return NULL;
    put_word(put_word(out, request.data), (Word){stat, STAT});
    bool done = !PyDict_SetItem(directory, name, node) && !PyList_Append(tree->changes, change)
                && set_number(session, ATTRIBUTE.serial, (int64_t)sender->serial + 1);
    return done ? Py_NewRef(reply) : NULL;
}

/* Executes a run of setData commands; returns True if it stopped after a prompt write. */
static PyObject *set_all_data(
    PyObject *commands, PyObject *replies, PyObject *sessions, PyObject *object, PyObject *prompts)
{
    Word words[4];
    Tree tree;
    Sender sender;
    Word name = WORD("SETDATA");
    if (!PyList_CheckExact(replies) || !PyDict_CheckExact(sessions)
        || !words_at(commands, PyList_GET_SIZE(replies), name, words, 4))
        return NULL;
    OWNED directories = tree.directories = typed(object, ATTRIBUTE._directories, &PyDict_Type);
    OWNED frozen = tree.frozen
        = directories ? typed(object, ATTRIBUTE._frozen, &PyDict_Type) : NULL;
    OWNED changes = tree.changes = frozen ? typed(object, ATTRIBUTE.changes, &PyList_Type) : NULL;
    if (!changes || !get_number(object, ATTRIBUTE.zxid, &tree.zxid)
        || !get_number(object, ATTRIBUTE.size, &tree.size)
        || !get_number(object, ATTRIBUTE.time_ms, &tree.time_ms)
        || !get_number(object, ATTRIBUTE.time_bits, &tree.time_bits)
        || (uint64_t)tree.time_bits > OLD_TIME_BITS || tree.time_ms >> (62 - tree.time_bits))
        return NULL;
    bool stops = false;
    while (!stops && words_at(commands, PyList_GET_SIZE(replies), name, words, 4)) {
        OWNED reply = set_data(&tree, sessions, words, &sender);
        if (!reply || PyList_Append(replies, reply))
            break;
        stops = sender.prompt && prompts == Py_True;
    }
    bool stored = !PyErr_Occurred() && set_number(object, ATTRIBUTE.zxid, tree.zxid)
                  && set_number(object, ATTRIBUTE.size, tree.size);
    return stored && stops ? Py_NewRef(Py_True) : NULL;
}
