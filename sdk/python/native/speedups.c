// Fast paths of the functions that run for each record. Each is bound to a pair: the Python function that it replaces, and
// a helper. It leaves all errors and rare cases to that function, so NULL and false mean only "give up" here.

#include "abi.h"

#define NONE (&_Py_NoneStruct)
#define HELPER(pair) PyTuple_GetItem(pair, 1)

enum { DEPTH_MAX = 64, CACHED_KEYS = 1024, KEY_BYTES_MAX = 40, NUMBER_BYTES_MAX = 32 };
// The fields of a Record.
enum { KEY, VALUE, HEADERS, ROUTE = 7, FIELDS };

static Object *fall_back(Object *pair, Object *const *arguments, size_t count, Object *names) {
    PyErr_Clear();
    return PyObject_Vectorcall(PyTuple_GetItem(pair, 0), arguments, count, names);
}

static Object *drop(Object *object) {
    Py_DecRef(object);
    return NULL;
}

// Reading JSON. A bytes object has a zero behind its end, which stops each loop.

typedef struct {
    const uint8_t *at, *end;
    Object *helper;
} Reader;

static bool open_reader(Reader *in, Object *data, Object *helper) {
    ptrdiff_t size;
    if (PyBytes_AsStringAndSize(data, &in->at, &size)) return false;
    in->end = in->at + size;
    in->helper = helper;
    return true;
}

static uint8_t peek(Reader *in) {
    while (*in->at <= ' ' && (*in->at == ' ' || *in->at == '\n' || *in->at == '\r' || *in->at == '\t')) in->at++;
    return *in->at;
}

static bool take(Reader *in, uint8_t byte) {
    if (*in->at != byte && peek(in) != byte) return false;
    in->at++;
    return true;
}

static bool is_plain(uint8_t byte) { return byte >= ' ' && byte != '"' && byte != '\\'; }
static bool is_digit(uint8_t byte) { return byte >= '0' && byte <= '9'; }

// Records repeat their keys, and a cached one needs no allocation and no new hash.
static struct Key {
    Object *text;
    ptrdiff_t size;
    uint8_t bytes[KEY_BYTES_MAX];
} *keys;

static Object *cached_key(const uint8_t *bytes, ptrdiff_t size) {
    size_t hash = ((size * 31 + bytes[0]) * 31 + bytes[size / 2]) * 31 + bytes[size - 1];
    struct Key *key = &keys[hash % CACHED_KEYS];
    ptrdiff_t equal = 0;
    while (equal < size && key->bytes[equal] == bytes[equal]) equal++;
    if (equal != size || key->size != size) {
        Object *text = PyUnicode_DecodeUTF8(bytes, size, NULL);
        if (!text) return NULL;
        Py_DecRef(key->text);
        key->text = text;
        key->size = size;
        __builtin_memcpy(key->bytes, bytes, size);
    }
    return Py_NewRef(key->text);
}

// Begins behind the quote. The helper is json's scanstring.
static Object *read_text(Reader *in, bool is_key) {
    const uint8_t *start = in->at, *at = start;
    while (is_plain(*at)) at++;
    if (*at == '"') {
        ptrdiff_t size = at - start;
        in->at = at + 1;
        return is_key && size && size <= KEY_BYTES_MAX ? cached_key(start, size) : PyUnicode_DecodeUTF8(start, size, NULL);
    }
    for (; *at != '"'; at++) {
        if (*at == '\\') at++;
        if (!*at) return NULL;
    }
    in->at = at + 1;
    Object *found = PyObject_CallFunction(in->helper, "Ni", PyUnicode_DecodeUTF8(start, in->at - start, NULL), 0);
    Object *text = found ? Py_NewRef(PyTuple_GetItem(found, 0)) : NULL;
    Py_DecRef(found);
    return text;
}

static Object *read_number(Reader *in) {
    const uint8_t *start = in->at, *first = start + (*start == '-'), *at = first;
    if (!is_digit(*at) || (*at == '0' && is_digit(at[1]))) return NULL;
    uint64_t digits = 0;
    double scale = 1;
    while (is_digit(*at)) digits = digits * 10 + (*at++ - '0');
    if (*at == '.') {
        if (!is_digit(*++at)) return NULL;
        for (; is_digit(*at); scale *= 10) digits = digits * 10 + (*at++ - '0');
    }
    in->at = at;
    if (*at != 'e' && *at != 'E') {
        int sign = first == start ? 1 : -1;
        if (scale == 1) return at - first <= 19 && digits <= INT64_MAX ? PyLong_FromLongLong(sign * (int64_t)digits) : NULL;
        // With 15 digits, both operands are exact, so their quotient is rounded correctly.
        if (at - first <= 16) return PyFloat_FromDouble(sign * (digits / scale));
    }
    double number = PyOS_string_to_double(start, &in->at, NULL);
    return PyErr_Occurred() ? NULL : PyFloat_FromDouble(number);
}

static Object *read_word(Reader *in, const char *word, Object *value) {
    while (*word) {
        if (*in->at++ != *word++) return NULL;
    }
    return Py_NewRef(value);
}

static Object *read_value(Reader *in, int depth);

static Object *read_container(Reader *in, int depth) {
    if (depth > DEPTH_MAX) return NULL;
    bool is_dict = *in->at++ == '{';
    uint8_t close = is_dict ? '}' : ']';
    Object *container = is_dict ? PyDict_New() : PyList_New(0);
    if (!container || take(in, close)) return container;
    do {
        Object *key = is_dict && take(in, '"') ? read_text(in, true) : NULL;
        Object *item = !is_dict || (key && take(in, ':')) ? read_value(in, depth + 1) : NULL;
        bool has_failed = !item || (is_dict ? PyDict_SetItem(container, key, item) : PyList_Append(container, item));
        Py_DecRef(key);
        Py_DecRef(item);
        if (has_failed) return drop(container);
    } while (take(in, ','));
    return take(in, close) ? container : drop(container);
}

static Object *read_value(Reader *in, int depth) {
    if (take(in, '"')) return read_text(in, false);
    switch (*in->at) {
        case '{':
        case '[': return read_container(in, depth);
        case 't': return read_word(in, "true", &_Py_TrueStruct);
        case 'f': return read_word(in, "false", &_Py_FalseStruct);
        case 'n': return read_word(in, "null", NONE);
        default: return read_number(in);
    }
}

static Object *loads(Object *pair, Object *data) {
    Reader in;
    Object *value = open_reader(&in, data, HELPER(pair)) ? read_value(&in, 0) : NULL;
    if (value && !peek(&in) && in.at == in.end) return value;
    Py_DecRef(value);
    return fall_back(pair, &data, 1, NULL);
}

// Writing JSON.

typedef struct {
    uint8_t *bytes;
    size_t size, capacity;
    Object *helper;
} Writer;

static bool reserve(Writer *out, size_t more) {
    if (more <= out->capacity - out->size) return true;
    size_t capacity = out->size + out->size / 2 + more + 400;
    uint8_t *bytes = capacity > out->capacity ? PyMem_Realloc(out->bytes, capacity) : NULL;
    if (!bytes) return false;
    out->bytes = bytes;
    out->capacity = capacity;
    return true;
}

static bool put(Writer *out, uint8_t byte) {
    if (out->size == out->capacity && !reserve(out, 1)) return false;
    out->bytes[out->size++] = byte;
    return true;
}

static bool put_word(Writer *out, const char *word) {
    while (*word) {
        if (!put(out, *word++)) return false;
    }
    return true;
}

static Object *finish(Writer *out, bool is_whole) {
    Object *data = is_whole ? PyBytes_FromStringAndSize(out->bytes, out->size) : NULL;
    PyMem_Free(out->bytes);
    return data;
}

static bool write_text(Writer *out, Object *text) {
    ptrdiff_t size;
    const uint8_t *at = PyUnicode_AsUTF8AndSize(text, &size);
    if (!at || !put(out, '"')) return false;
    for (const uint8_t *end = at + size; reserve(out, end - at); at++) {
        uint8_t *to = out->bytes + out->size;
        while (is_plain(*at)) *to++ = *at++;
        out->size = to - out->bytes;
        if (at == end) return put(out, '"');
        char letter = *at >= ' ' ? *at : "uuuuuuuubtnufruuuuuuuuuuuuuuuuuu"[*at];
        char escape[] = {'\\', letter, letter == 'u' ? '0' : 0, '0', '0' + *at / 16, "0123456789abcdef"[*at % 16], 0};
        if (!put_word(out, escape)) break;
    }
    return false;
}

static bool write_integer(Writer *out, int64_t number) {
    if (number == -1 && PyErr_Occurred()) return false;
    char word[NUMBER_BYTES_MAX] = {0}, *at = word + sizeof word - 1;
    uint64_t rest = number < 0 ? -(uint64_t)number : (uint64_t)number;
    do *--at = '0' + rest % 10;
    while (rest /= 10);
    if (number < 0) *--at = '-';
    return put_word(out, at);
}

static bool write_float(Writer *out, double number) {
    char *word = __builtin_isfinite(number) ? PyOS_double_to_string(number, 'r', 0, ADD_DOT_0, NULL) : NULL;
    bool is_written = word && put_word(out, word);
    PyMem_Free(word);
    return is_written;
}

static bool write_value(Writer *out, Object *value, int depth);

// The helper converts other types to those of JSON.
static bool write_container(Writer *out, Object *value, int depth) {
    Object *key, *item;
    bool is_list = value->type == &PyList_Type;
    if (value->type == &PyDict_Type) {
        bool ok = put(out, '{');
        for (ptrdiff_t at = 0, index = 0; ok && PyDict_Next(value, &at, &key, &item); index++) {
            ok = (!index || put(out, ',')) && write_text(out, key) && put(out, ':') && write_value(out, item, depth);
        }
        return ok && put(out, '}');
    }
    if (is_list || value->type == &PyTuple_Type) {
        bool ok = put(out, '[');
        for (ptrdiff_t index = 0; ok && index < (is_list ? PyList_Size(value) : PyTuple_Size(value)); index++) {
            item = is_list ? PyList_GetItem(value, index) : PyTuple_GetItem(value, index);
            ok = (!index || put(out, ',')) && write_value(out, item, depth);
        }
        return ok && put(out, ']');
    }
    item = PyType_GetFlags(value->type) & BUILTIN_SUBCLASS ? NULL : PyObject_Vectorcall(out->helper, &value, 1, NULL);
    bool ok = item && write_value(out, item, depth);
    Py_DecRef(item);
    return ok;
}

static bool write_value(Writer *out, Object *value, int depth) {
    if (value->type == &PyUnicode_Type) return write_text(out, value);
    if (value->type == &PyLong_Type) return write_integer(out, PyLong_AsLongLong(value));
    if (value->type == &PyFloat_Type) return write_float(out, PyFloat_AsDouble(value));
    if (value == &_Py_TrueStruct) return put_word(out, "true");
    if (value == &_Py_FalseStruct) return put_word(out, "false");
    if (value == NONE) return put_word(out, "null");
    if (depth > DEPTH_MAX) return false;
    // The helper may run code that removes the value from its container.
    bool ok = write_container(out, Py_NewRef(value), depth + 1);
    Py_DecRef(value);
    return ok;
}

static Object *dumps(Object *pair, Object *value) {
    Writer out = {.helper = HELPER(pair)};
    Object *data = finish(&out, write_value(&out, value, 0));
    return data ? data : fall_back(pair, &value, 1, NULL);
}

// Records, as transform-batch.wit packs them.

static Object *new_record(Object *type, Object **field) {
    Object *(*tuple_new)(Object *, Object *, Object *) = PyType_GetSlot(&PyTuple_Type, SLOT_NEW);
    Object *fields = PyTuple_Pack(FIELDS, field[0], field[1], field[2], field[3], field[4], field[5], field[6], field[7]);
    Object *arguments = fields ? PyTuple_Pack(1, fields) : NULL;
    Object *record = arguments ? tuple_new(type, arguments, NULL) : NULL;
    Py_DecRef(arguments);
    Py_DecRef(fields);
    return record;
}

static int64_t read_varint(Reader *in) {
    uint64_t number = 0;
    for (int shift = 0; shift < 64 && in->at < in->end; shift += 7) {
        number |= (uint64_t)(*in->at & 0x7F) << shift;
        if (*in->at++ < 0x80) break;
    }
    return (number >> 1) ^ -(number & 1);
}

static Object *read_bytes(Reader *in, bool is_name) {
    int64_t size = read_varint(in);
    if (size < 0) return is_name ? NULL : Py_NewRef(NONE);
    if (size > in->end - in->at) return NULL;
    in->at += size;
    return is_name ? PyUnicode_DecodeUTF8(in->at - size, size, "replace") : PyBytes_FromStringAndSize(in->at - size, size);
}

static Object *read_headers(Reader *in) {
    ptrdiff_t count = read_varint(in);
    Object *headers = PyTuple_New(count);
    for (ptrdiff_t index = 0; headers && index < count; index++) {
        Object *name = read_bytes(in, true);
        Object *header = Py_BuildValue("NN", name, read_bytes(in, false));
        if (!header || PyTuple_SetItem(headers, index, header)) return drop(headers);
    }
    return headers;
}

// The helper is the class Record.
static Object *read_records(Object *pair, Object *const *argument, ptrdiff_t count) {
    enum { DATA, AT, COUNT, TOPIC, PARTITION, BASE_OFFSET, BASE_TIMESTAMP, APPEND_TIME, ARGUMENTS };
    Reader in;
    if (count != ARGUMENTS || !open_reader(&in, argument[DATA], HELPER(pair))) return fall_back(pair, argument, count, NULL);
    const uint8_t *start = in.at;
    in.at += PyLong_AsLongLong(argument[AT]);
    uint64_t base_offset = PyLong_AsLongLong(argument[BASE_OFFSET]), base_time = PyLong_AsLongLong(argument[BASE_TIMESTAMP]);
    Object *records = PyList_New(0);
    for (int64_t left = PyLong_AsLongLong(argument[COUNT]); records && left > 0; left--) {
        // Skips the length and the attributes.
        read_varint(&in);
        in.at++;
        int64_t created = base_time + read_varint(&in);
        Object *time = argument[APPEND_TIME] == NONE ? PyLong_FromLongLong(created) : Py_NewRef(argument[APPEND_TIME]);
        Object *offset = PyLong_FromLongLong(base_offset + read_varint(&in));
        Object *key = read_bytes(&in, false), *value = read_bytes(&in, false), *headers = read_headers(&in);
        Object *fields[] = {key, value, headers, time, offset, argument[TOPIC], argument[PARTITION], NONE};
        Object *record = key && value && headers && time && offset ? new_record(in.helper, fields) : NULL;
        if (!record || PyList_Append(records, record)) records = drop(records);
        Object *owned[] = {key, value, headers, time, offset, record};
        for (size_t index = 0; index < sizeof owned / sizeof *owned; index++) Py_DecRef(owned[index]);
    }
    return records ? Py_BuildValue("Nn", records, in.at - start) : fall_back(pair, argument, count, NULL);
}

static bool put_all(Writer *out, const uint8_t *bytes, size_t size) {
    if (!reserve(out, size)) return false;
    __builtin_memcpy(out->bytes + out->size, bytes, size);
    out->size += size;
    return true;
}

static bool write_length(Writer *out, uint64_t length) {
    for (length *= 2; length > 0x7F; length >>= 7) {
        if (!put(out, length | 0x80)) return false;
    }
    return put(out, length);
}

static bool write_bytes(Writer *out, Object *data) {
    const uint8_t *bytes;
    ptrdiff_t size;
    if (data == NONE) return put(out, 1);
    return data && !PyBytes_AsStringAndSize(data, &bytes, &size) && write_length(out, size) && put_all(out, bytes, size);
}

static bool write_body(Writer *out, Object *record) {
    Object *headers = PyTuple_GetItem(record, HEADERS);
    ptrdiff_t size, count = PyTuple_Size(headers);
    bool ok = count >= 0 && write_bytes(out, PyTuple_GetItem(record, KEY)) &&
              write_bytes(out, PyTuple_GetItem(record, VALUE)) && write_length(out, count);
    for (ptrdiff_t index = 0; ok && index < count; index++) {
        Object *header = PyTuple_GetItem(headers, index), *value = PyTuple_GetItem(header, 1);
        const uint8_t *name = value ? PyUnicode_AsUTF8AndSize(PyTuple_GetItem(header, 0), &size) : NULL;
        ok = name && write_length(out, size) && put_all(out, name, size) && write_bytes(out, value);
    }
    return ok;
}

// Only for a record without a route.
static Object *pack(Object *pair, Object *const *argument, ptrdiff_t count) {
    enum { HAS_BODY = 1 };
    Writer body = {0}, out = {0};
    const uint8_t *index = (const uint8_t *)"";
    ptrdiff_t size = 0;
    bool ok = (count == 1 || (count == 2 && !PyBytes_AsStringAndSize(argument[1], &index, &size))) &&
              PyTuple_GetItem(argument[0], ROUTE) == NONE && write_body(&body, argument[0]) && put(&out, HAS_BODY) &&
              put_all(&out, index, size) && write_length(&out, body.size) && put_all(&out, body.bytes, body.size);
    PyMem_Free(body.bytes);
    Object *data = finish(&out, ok);
    return data ? data : fall_back(pair, argument, count, NULL);
}

// Only for record.replace(json=...). The helper is dumps.
static Object *replace(Object *pair, Object *const *argument, ptrdiff_t count, Object *names) {
    if (count != 1 || !names || PyTuple_Size(names) != 1 || PyTuple_Size(argument[0]) != FIELDS ||
        PyUnicode_CompareWithASCIIString(PyTuple_GetItem(names, 0), "json")) {
        return fall_back(pair, argument, count, names);
    }
    Object *fields[FIELDS];
    for (int index = 0; index < FIELDS; index++) fields[index] = PyTuple_GetItem(argument[0], index);
    fields[VALUE] = PyObject_Vectorcall(HELPER(pair), &argument[1], 1, NULL);
    Object *record = fields[VALUE] ? new_record(argument[0]->type, fields) : NULL;
    Py_DecRef(fields[VALUE]);
    return record;
}

// bind(name, pair) returns a fast path.
static Object *bind(Object *module, Object *const *argument, ptrdiff_t count) {
    static MethodDef paths[] = {
        {"loads", loads, METH_O, NULL},
        {"dumps", dumps, METH_O, NULL},
        {"read_records", read_records, METH_FASTCALL, NULL},
        {"pack", pack, METH_FASTCALL, NULL},
        {"replace", replace, METH_FASTCALL | METH_KEYWORDS, NULL},
        {0},
    };
    for (MethodDef *path = paths; count == 2 && path->name; path++) {
        if (PyUnicode_CompareWithASCIIString(argument[0], path->name)) continue;
        Object *function = PyCMethod_New(path, argument[1], NULL, NULL);
        if (!function || path->function != replace) return function;
        Object *method = PyInstanceMethod_New(function);
        Py_DecRef(function);
        return method;
    }
    return Py_NewRef(NONE);
}

Object *PyInit__millstream(void) {
    static MethodDef methods[] = {{"bind", bind, METH_FASTCALL, NULL}, {0}};
    static ModuleDef module = {.base = {1, NULL}, .name = "_millstream", .doc = SOURCES, .state_size = -1, .methods = methods};
    keys = PyMem_Calloc(CACHED_KEYS, sizeof *keys);
    return keys ? PyModule_Create2(&module, ABI_VERSION) : NULL;
}
