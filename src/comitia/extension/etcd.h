/* Fast paths for etcd's Put, single-key Range and compare-and-put (see `read_update`).
 *
 * They fall back to Python for a request with options, a client with limited permissions, a write
 * to a key with a lease, and a failed comparison.  Writes make all checks before their first
 * change: after that, only a lack of memory can stop them.
 */

enum { OVERHEAD = 250, LONG_RECORD = 64 << 10 }; /* as in mvcc_store.py and machine.py */

/* Encodes the record of a live key, like `record_encoding.record`. */
static PyObject *record_of(const Record *fields, Word value)
{
    uint8_t numbers[5 * LONGEST_FIELD], before[LONGEST_FIELD], *out;
    Word key = {before, (size_t)(put_field(before, KEY, fields->key.size) - before)};
    out = put_field(put_field(numbers, CREATE_REVISION, fields->create), MOD_REVISION, fields->mod);
    out = put_field(out, KEY_VERSION, fields->version);
    out = fields->lease ? put_field(out, LEASE, fields->lease) : out;
    out = value.size ? put_field(out, VALUE, value.size) : out;
    Word middle = {numbers, (size_t)(out - numbers)};
    PyObject *record = blank(key.size + fields->key.size + middle.size + value.size, &out);
    if (record)
        put_word(put_word(put_word(put_word(out, key), fields->key), middle), value);
    return record;
}

/* The attributes of the state machine and its `MvccStore`, cached during a run of commands. */
typedef struct {
    PyObject *rights, *changes, *object, *live, *older, *log, *revision;
    int64_t grown, written; /* bytes added since the run began */
} Store;

static void close_store(Store *store)
{
    PyObject *all[] = {store->rights, store->changes, store->object,  store->live,
                       store->older,  store->log,     store->revision};
    for (size_t place = 0; place < sizeof all / sizeof *all; place++)
        Py_XDECREF(all[place]);
}

/* Fills an empty `store`; returns false while an alarm is raised. */
static bool open_store(PyObject *machine, Store *store)
{
    OWNED alarms = typed(machine, ATTRIBUTE.alarms, &PySet_Type);
    return alarms && !PySet_GET_SIZE(alarms)
           && (store->rights = typed(machine, ATTRIBUTE._rights, &PyDict_Type))
           && (store->changes = typed(machine, ATTRIBUTE._changes, &PyList_Type))
           && (store->object = PyObject_GetAttr(machine, ATTRIBUTE.store))
           && (store->live = typed(store->object, ATTRIBUTE.live, &PyDict_Type))
           && (store->older = typed(store->object, ATTRIBUTE._older, &PyDict_Type))
           && (store->log = typed(store->object, ATTRIBUTE._log, &PyList_Type))
           && (store->revision = typed(store->object, ATTRIBUTE.revision, &PyLong_Type));
}

/* A command that names one key. */
typedef struct {
    Word credentials, key, value;
    bool updates;
    uint64_t expected; /* the mod_revision that an update compares with */
} KeyCommand;

static bool read_command(PyObject *commands, Py_ssize_t place, bool writes, KeyCommand *command)
{
    Word words[3];
    command->updates = !words_at(commands, place, writes ? WORD("PUT") : WORD("RANGE"), words, 3);
    if (command->updates && !(writes && words_at(commands, place, WORD("TXN"), words, 3)))
        return false;
    command->credentials = words[1];
    return command->updates
               ? read_update(words[2], &command->key, &command->value, &command->expected)
               : read_key_map(words[2], &command->key, &command->value);
}

/* Returns whether the state machine's cache says that this client has all permissions. */
static bool is_unlimited(Store *store, const KeyCommand *command)
{
    OWNED credentials = bytes_of(command->credentials);
    return credentials && PyDict_GetItemWithError(store->rights, credentials) == Py_None;
}

/* Like `MvccStore._replace`, for a key without a lease. */
static bool replace_key(Store *store, PyObject *key, PyObject *before, PyObject *new)
{
    OWNED empty = PyList_New(0);
    PyObject *history = empty ? PyDict_SetDefault(store->older, key, empty) : NULL;
    store->grown += PyBytes_GET_SIZE(new) - PyBytes_GET_SIZE(before);
    return history && !PyList_Append(history, before) && !PyDict_SetItem(store->live, key, new);
}

/* Calls `MvccStore._add`, which also inserts the key into the sorted index. */
static bool add_key(Store *store, PyObject *key, PyObject *new)
{
    OWNED lease = PyLong_FromLong(0);
    if (!lease)
        return false;
    OWNED done = PyObject_CallMethodObjArgs(store->object, ATTRIBUTE._add, key, new, lease, NULL);
    return done != NULL;
}

/* Records a revision with one event, for watches. */
static bool note_change(Store *store, PyObject *key, PyObject *before, PyObject *new)
{
    OWNED event = PyTuple_Pack(3, key, new, before ? before : Py_None);
    OWNED events = event ? PyList_New(1) : NULL;
    if (!events)
        return false;
    PyList_SET_ITEM(events, 0, Py_NewRef(event));
    OWNED change = PyTuple_Pack(2, store->revision, events);
    return change && !PyList_Append(store->changes, change) && !PyList_Append(store->log, new);
}

/* Returns the response to an update that succeeded, as `transactions.execute` does. */
static PyObject *updated(uint64_t revision)
{
    /* succeeded, responses { response_put { header { revision } } }; each _ becomes a length */
    uint8_t room[8 + LONGEST_FIELD] = "\x10\x01\x1a_\x12_\x0a_";
    size_t size = (size_t)(put_field(room + 8, REVISION, revision) - room);
    for (size_t place = 3; place < 8; place += 2)
        room[place] = (uint8_t)(size - place - 1);
    return bytes_of((Word){room, size});
}

static PyObject *put_key(Store *store, const KeyCommand *command, PyObject *key)
{
    Word old;
    Record fields = {.key = command->key};
    int64_t revision;
    if (!number_of(store->revision, &revision))
        return NULL;
    OWNED before = Py_XNewRef(PyDict_GetItemWithError(store->live, key));
    if (before ? !word_of(before, &old) || !read_record(old, &fields) || fields.lease
               : PyErr_Occurred() != NULL)
        return NULL;
    if (command->updates && fields.mod != command->expected)
        return NULL;

    fields.mod = (uint64_t)++revision;
    fields.create = before ? fields.create : fields.mod;
    fields.version++;
    OWNED new = record_of(&fields, command->value);
    OWNED response = !new ? NULL : command->updates ? updated(fields.mod) : Py_NewRef(EMPTY);
    PyObject *number = response ? PyLong_FromLongLong(revision) : NULL;
    if (!number)
        return NULL;
    Py_SETREF(store->revision, number);
    store->written += PyBytes_GET_SIZE(new) + OVERHEAD;
    bool done = (before ? replace_key(store, key, before, new) : add_key(store, key, new))
                && note_change(store, key, before, new);
    return done ? PyTuple_Pack(2, number, response) : NULL;
}

static PyObject *get_key(Store *store, PyObject *key)
{
    Word record;
    PyObject *found = PyDict_GetItemWithError(store->live, key);
    if (!found)
        return PyErr_Occurred() ? NULL : PyTuple_Pack(2, store->revision, EMPTY);
    if (!word_of(found, &record) || record.size >= LONG_RECORD)
        return NULL;
    uint8_t first[LONGEST_FIELD], *out;
    Word kvs = {first, (size_t)(put_field(first, SECOND, record.size) - first)};
    Word count = WORD("\x20\x01");
    OWNED response = blank(kvs.size + record.size + count.size, &out);
    if (!response)
        return NULL;
    put_word(put_word(put_word(out, kvs), record), count);
    return PyTuple_Pack(2, store->revision, response);
}

/* Executes the next commands, with their keys prefetched; returns whether more may follow. */
static bool execute_some(
    Store *store, PyObject *commands, PyObject *replies, bool writes, Py_ssize_t most)
{
    KeyCommand group[GROUP];
    Key keys[GROUP];
    PyObject *live[GROUP], *older[GROUP];
    Py_ssize_t first = PyList_GET_SIZE(replies), count = 0, done = 0;
    while (count < most && read_command(commands, first + count, writes, &group[count])
           && is_unlimited(store, &group[count])
           && (keys[count].bytes = bytes_of(group[count].key))) {
        keys[count].hash = PyObject_Hash(keys[count].bytes);
        live[count] = store->live;
        older[count++] = store->older;
    }
    prefetch(live, keys, (size_t)count);
    prefetch(older, keys, writes ? (size_t)count : 0);
    for (; done < count && !PyErr_Occurred(); done++) {
        PyObject *key = keys[done].bytes;
        if (!append(replies, writes ? put_key(store, &group[done], key) : get_key(store, key)))
            break;
    }
    while (count)
        Py_DECREF(keys[--count].bytes);
    return done == most;
}

static PyObject *execute_keys(
    PyObject *commands, PyObject *replies, PyObject *machine, PyObject *writing)
{
    bool writes = writing == Py_True;
    KeyCommand first;
    __attribute__((cleanup(close_store))) Store store = {0};
    if (!PyList_CheckExact(replies)
        || !read_command(commands, PyList_GET_SIZE(replies), writes, &first)
        || !open_store(machine, &store))
        return NULL;
    Py_ssize_t most = 1; /* start with one, so that a fallback wastes no parsing */
    while (execute_some(&store, commands, replies, writes, most))
        most = GROUP;
    if (store.written && !PyErr_Occurred() && grow(store.object, ATTRIBUTE.size, store.grown)
        && grow(store.object, ATTRIBUTE.written, store.written))
        PyObject_SetAttr(store.object, ATTRIBUTE.revision, store.revision);
    return NULL;
}

/* Like `record_encoding.next_record`, which all other puts use, also those in transactions. */
static PyObject *record_after(PyObject *before, PyObject *mod, PyObject *lease, PyObject *value)
{
    Word old, content;
    Record fields;
    int64_t revision;
    if (!word_of(before, &old) || !read_record(old, &fields) || !number_of(mod, &revision)
        || !word_of(value, &content) || !PyLong_CheckExact(lease))
        return NULL;
    fields.mod = (uint64_t)revision;
    fields.lease = PyLong_AsUnsignedLongLongMask(lease);
    fields.version++;
    return record_of(&fields, content);
}
