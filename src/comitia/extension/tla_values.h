/* TLA+ values: the base type of `Function`, and the helpers of values.py.
 *
 * A function that returns NULL without an exception declines: Python then handles the whole call.
 * So it may decline only as long as it has called no code of the specification.
 */

static inline void release(PyObject **object) { Py_XDECREF(*object); }

/* A reference that is released when its variable goes out of scope. */
#define OWNED __attribute__((cleanup(release))) PyObject *

/* Python handles values that are nested more deeply, which bounds the recursion here. */
#define MAX_DEPTH 32

/* The objects that Python passes to `declare`.  Each is None until then. */
#define DECLARATIONS(each)                                                                        \
    each(Function) each(ModelValue) each(Truth) each(TRUE) each(FALSE) each(plain) each(NAT)      \
    each(INT) each(STRING) each(Subsets) each(Functions) each(Records) each(Tuples)               \
    each(Sequences) each(UnionSet) each(shapes) each(clash)
/* Interned attribute names: ATTRIBUTE.of is the string "of". */
#define ATTRIBUTES(each)                                                                          \
    each(comparable) each(domain) each(factors) each(fields) each(found) each(of) each(range)     \
    each(start) each(stop)
#define FIELD(name) PyObject *name;

static struct {
    DECLARATIONS(FIELD)
} DECLARED;
static struct {
    ATTRIBUTES(FIELD)
} ATTRIBUTE;

#define IS(value, Class) ((PyObject *)Py_TYPE(value) == DECLARED.Class)
#define IS_SET PyFrozenSet_CheckExact
#define IS_TUPLE PyTuple_CheckExact
#define IS_NUMBER PyLong_CheckExact

static inline PyObject *boolean(bool value) { return Py_NewRef(value ? Py_True : Py_False); }

static inline bool is_scalar(PyObject *value)
{
    return IS_NUMBER(value) || PyUnicode_CheckExact(value) || IS(value, ModelValue)
        || IS(value, Truth);
}

static inline bool is_plain(PyObject *value)
{
    return IS_SET(value) || IS_TUPLE(value) || IS(value, Function) || is_scalar(value);
}

/* Reads a number that fits into a long. */
static inline bool small_number(PyObject *value, long *number)
{
    int overflow = 1;
    *number = IS_NUMBER(value) ? PyLong_AsLongAndOverflow(value, &overflow) : 0;
    return !overflow;
}

/* Iterates over a frozenset, as PyDict_Next does over a dict.  The element is borrowed. */
static inline bool next_element(PyObject *set, Py_ssize_t *at, PyObject **element)
{
    PySetObject *table = (PySetObject *)set;
    while (*at <= table->mask) {
        setentry *entry = &table->table[(*at)++];
        if (entry->key && entry->hash != -1) { /* -1 marks a removed element */
            *element = entry->key;
            return true;
        }
    }
    return false;
}

/* -- The base type of Function: a dict that keeps its hash -- */

typedef struct {
    PyDictObject dict;
    Py_hash_t hash;
    bool is_hashed;
} HashedDict;

/* Mixes `part` into `total`, as Python does for each item of a tuple (xxHash). */
static inline uint64_t mix(uint64_t total, Py_hash_t part)
{
    total += (uint64_t)part * 14029467366897019727u;
    return (total << 31 | total >> 33) * 11400714785074694791u;
}

/* Returns hash((key, item)), or -1 with an exception.  With the same hashes as in Python, sets have
 * the same order, so that a quantifier meets an error or a witness at the same element. */
static Py_hash_t pair_hash(PyObject *key, PyObject *item)
{
    Py_hash_t first = PyObject_Hash(key), second = first == -1 ? -1 : PyObject_Hash(item);
    if (second == -1)
        return -1;
    uint64_t seed = 2870177450012600261u;
    Py_hash_t hash = (Py_hash_t)(mix(mix(seed, first), second) + (2 ^ (seed ^ 3527539u)));
    return hash == -1 ? 1546275796 : hash;
}

static bool compute_hash(HashedDict *self)
{
    if (self->is_hashed)
        return true;
    if (Py_EnterRecursiveCall(" while hashing a function"))
        return false;
    PyObject *key, *item;
    Py_hash_t total = 0, part = 0;
    for (Py_ssize_t at = 0; part != -1 && PyDict_Next((PyObject *)self, &at, &key, &item);) {
        OWNED held_key = Py_NewRef(key);
        OWNED held_item = Py_NewRef(item);
        total ^= part = pair_hash(held_key, held_item);
    }
    Py_LeaveRecursiveCall();
    self->hash = total;
    return self->is_hashed = part != -1;
}

static Py_hash_t dict_hash(PyObject *self)
{
    HashedDict *dict = (HashedDict *)self;
    return !compute_hash(dict) ? -1 : dict->hash == -1 ? -2 : dict->hash;
}

static PyObject *hashed(PyObject *self, PyObject *unused)
{
    return compute_hash((HashedDict *)self) ? Py_NewRef(self) : NULL;
}

static PyObject *empty_like(PyTypeObject *type) { return PyDict_Type.tp_new(type, NULL, NULL); }

/* Returns a copy of `function` in which `key` has the value `item` instead of `old`. */
static PyObject *with_item(PyObject *function, PyObject *key, PyObject *old, PyObject *item)
{
    if (item == old)
        return Py_NewRef(function);
    Py_hash_t before, after;
    if (!compute_hash((HashedDict *)function) || (before = pair_hash(key, old)) == -1
        || (after = pair_hash(key, item)) == -1)
        return NULL;
    OWNED copy = empty_like(Py_TYPE(function));
    if (!copy || PyDict_Update(copy, function) < 0 || PyDict_SetItem(copy, key, item) < 0)
        return NULL;
    ((HashedDict *)copy)->hash = ((HashedDict *)function)->hash ^ before ^ after;
    ((HashedDict *)copy)->is_hashed = true;
    return Py_NewRef(copy);
}

static PyObject *with_item_method(PyObject *self, PyObject *args, PyObject *named)
{
    PyObject *key, *item;
    if (!PyArg_ParseTupleAndKeywords(args, named, "OO", (char *[]){"key", "item", 0}, &key, &item))
        return NULL;
    OWNED old = PyObject_GetItem(self, key);
    return old ? with_item(self, key, old, item) : NULL;
}

static PyTypeObject HashedDictType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "comitia.extension.tla.HashedDict",
    .tp_basicsize = sizeof(HashedDict),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE,
    .tp_hash = dict_hash,
    .tp_methods = (PyMethodDef[]){
        {"hashed", hashed, METH_NOARGS, "hashed($self)\n--\n\n"},
        {"with_item", (PyCFunction)(void (*)(void))with_item_method, METH_VARARGS | METH_KEYWORDS,
         "with_item($self, key, item)\n--\n\n"},
        {0}},
};

static PyObject *empty_function(void)
{
    return DECLARED.Function == Py_None ? NULL : empty_like((PyTypeObject *)DECLARED.Function);
}

/* -- Conversions -- */

static PyObject *plain(PyObject *value)
{
    if (is_plain(value))
        return Py_NewRef(value);
    PyObject *truth = value == Py_True ? DECLARED.TRUE : value == Py_False ? DECLARED.FALSE : NULL;
    return truth == Py_None ? NULL : Py_XNewRef(truth);
}

/* Replaces the owned `value`, which may be NULL, by its plain form.  It never declines. */
static PyObject *made_plain(PyObject *value)
{
    if (value && !is_plain(value))
        Py_SETREF(value, PyObject_CallOneArg(DECLARED.plain, value));
    return value;
}

static PyObject *truth(PyObject *value)
{
    if (PyBool_Check(value))
        return Py_NewRef(value);
    return IS(value, Truth) ? boolean(PyBytes_GET_SIZE(value)) : NULL;
}

/* Reads the bounds of a range with the step 1; `stop` is not among its elements. */
static bool bounds_of(PyObject *range, long *start, long *stop)
{
    if (!PyRange_Check(range))
        return false;
    OWNED first = PyObject_GetAttr(range, ATTRIBUTE.start);
    OWNED last = first ? PyObject_GetAttr(range, ATTRIBUTE.stop) : NULL;
    return last && small_number(first, start) && small_number(last, stop);
}

/* Returns whether `value` is a range that every limit allows to be enumerated. */
static bool is_short_range(PyObject *value)
{
    long start, stop;
    return bounds_of(value, &start, &stop)
        && (stop <= start || (unsigned long)stop - (unsigned long)start <= 256);
}

static PyObject *elements(PyObject *value)
{
    return IS_SET(value) || is_short_range(value) ? Py_NewRef(value) : NULL;
}

static PyObject *enumerated(PyObject *value)
{
    return is_short_range(value) ? PyFrozenSet_New(value) : PyErr_Occurred() ? NULL : plain(value);
}

/* -- Functions and sequences -- */

/* Returns the index of `key` in a sequence, or -1. */
static inline Py_ssize_t index_of(PyObject *sequence, PyObject *key)
{
    long place;
    bool is_inside = small_number(key, &place) && place > 0 && place <= PyTuple_GET_SIZE(sequence);
    return is_inside ? place - 1 : -1;
}

static inline PyObject *apply(PyObject *function, PyObject *key)
{
    if (IS(function, Function))
        return Py_XNewRef(PyDict_GetItemWithError(function, key));
    Py_ssize_t at = IS_TUPLE(function) ? index_of(function, key) : -1;
    return at < 0 ? NULL : Py_NewRef(PyTuple_GET_ITEM(function, at));
}

static PyObject *domain(PyObject *function)
{
    if (IS(function, Function))
        return PyFrozenSet_New(function);
    OWNED places = IS_TUPLE(function) ? PyFrozenSet_New(NULL) : NULL;
    for (Py_ssize_t place = 1; places && place <= PyTuple_GET_SIZE(function); place++) {
        OWNED number = PyLong_FromSsize_t(place);
        if (!number || PySet_Add(places, number) < 0)
            return NULL;
    }
    return Py_XNewRef(places);
}

/* Returns a copy of `sequence` with `item` at the index `at`, which may be just behind its end. */
static PyObject *with_element(PyObject *sequence, Py_ssize_t at, PyObject *item)
{
    Py_ssize_t size = Py_MAX(PyTuple_GET_SIZE(sequence), at + 1);
    PyObject *copy = PyTuple_New(size);
    for (Py_ssize_t i = 0; copy && i < size; i++)
        PyTuple_SET_ITEM(copy, i, Py_NewRef(i == at ? item : PyTuple_GET_ITEM(sequence, i)));
    return copy;
}

static PyObject *changed_below(PyObject *value, PyObject *path, Py_ssize_t depth, PyObject *rule)
{
    if (depth == PyTuple_GET_SIZE(path))
        return made_plain(PyObject_CallOneArg(rule, value));
    PyObject *key = PyTuple_GET_ITEM(path, depth);
    OWNED old = apply(value, key);
    if (!old || Py_EnterRecursiveCall(" in an EXCEPT")) /* `rule` may lead here again */
        return NULL;
    OWNED item = changed_below(old, path, depth + 1, rule);
    Py_LeaveRecursiveCall();
    if (!item)
        return NULL;
    return IS_TUPLE(value) ? with_element(value, index_of(value, key), item)
                           : with_item(value, key, old, item);
}

static PyObject *changed(PyObject *function, PyObject *path, PyObject *rule)
{
    bool fits = IS_TUPLE(path) && PyTuple_GET_SIZE(path) && PyTuple_GET_SIZE(path) <= MAX_DEPTH;
    return fits ? changed_below(function, path, 0, rule) : NULL;
}

/* Builds a record: `args` are the tuple of the fields' names, and then their values. */
static PyObject *new_record(PyObject *const *args, Py_ssize_t count)
{
    if (!count || !IS_TUPLE(args[0]) || PyTuple_GET_SIZE(args[0]) != count - 1)
        return NULL;
    OWNED record = empty_function();
    for (Py_ssize_t at = 1; record && at < count; at++)
        if (PyDict_SetItem(record, PyTuple_GET_ITEM(args[0], at - 1), args[at]) < 0)
            return NULL;
    return record ? hashed(record, NULL) : NULL;
}

static PyObject *length(PyObject *items)
{
    return IS_TUPLE(items) ? PyLong_FromSsize_t(PyTuple_GET_SIZE(items)) : NULL;
}

static PyObject *append(PyObject *items, PyObject *item)
{
    bool fits = IS_TUPLE(items) && is_plain(item);
    return fits ? with_element(items, PyTuple_GET_SIZE(items), item) : NULL;
}

static PyObject *head(PyObject *items)
{
    bool fits = IS_TUPLE(items) && PyTuple_GET_SIZE(items);
    return fits ? Py_NewRef(PyTuple_GET_ITEM(items, 0)) : NULL;
}

static PyObject *tail(PyObject *items)
{
    bool fits = IS_TUPLE(items) && PyTuple_GET_SIZE(items);
    return fits ? PyTuple_GetSlice(items, 1, PyTuple_GET_SIZE(items)) : NULL;
}

static PyObject *interval(PyObject *first, PyObject *last)
{
    long end;
    if (!IS_NUMBER(first) || !small_number(last, &end) || end == LONG_MAX)
        return NULL;
    OWNED stop = PyLong_FromLong(end + 1);
    PyObject *bounds[] = {first, stop};
    return stop ? PyObject_Vectorcall((PyObject *)&PyRange_Type, bounds, 2, NULL) : NULL;
}
