// The part of CPython's ABI that the module uses. componentize-py ships no headers for its interpreter.

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef struct Object {
    ptrdiff_t references;
    struct Object *type;
} Object;

typedef struct {
    const char *name;
    void *function;
    int flags;
    const char *doc;
} MethodDef;

typedef struct {
    Object base;
    void *private[3];
    const char *name, *doc;
    ptrdiff_t state_size;
    MethodDef *methods;
    void *hooks[4];
} ModuleDef;

enum { METH_KEYWORDS = 2, METH_O = 8, METH_FASTCALL = 0x80, ABI_VERSION = 3, SLOT_NEW = 65, ADD_DOT_0 = 2 };
// The flags of the subclasses of int, list, tuple, bytes, str and dict.
enum { BUILTIN_SUBCLASS = 0x3F << 24 };

extern Object PyBytes_Type, PyDict_Type, PyFloat_Type, PyList_Type, PyLong_Type, PyTuple_Type, PyUnicode_Type;
extern Object _Py_FalseStruct, _Py_NoneStruct, _Py_TrueStruct;

Object *Py_BuildValue(const char *, ...);
void Py_DecRef(Object *);
Object *Py_NewRef(Object *);
int PyBytes_AsStringAndSize(Object *, const uint8_t **, ptrdiff_t *);
Object *PyBytes_FromStringAndSize(const void *, ptrdiff_t);
Object *PyCMethod_New(MethodDef *, Object *, Object *, Object *);
Object *PyDict_New(void);
int PyDict_Next(Object *, ptrdiff_t *, Object **, Object **);
int PyDict_SetItem(Object *, Object *, Object *);
void PyErr_Clear(void);
Object *PyErr_Occurred(void);
double PyFloat_AsDouble(Object *);
Object *PyFloat_FromDouble(double);
Object *PyInstanceMethod_New(Object *);
int PyList_Append(Object *, Object *);
Object *PyList_GetItem(Object *, ptrdiff_t);
Object *PyList_New(ptrdiff_t);
ptrdiff_t PyList_Size(Object *);
long long PyLong_AsLongLong(Object *);
Object *PyLong_FromLongLong(long long);
void *PyMem_Calloc(size_t, size_t);
void PyMem_Free(void *);
void *PyMem_Realloc(void *, size_t);
Object *PyModule_Create2(ModuleDef *, int);
Object *PyObject_CallFunction(Object *, const char *, ...);
Object *PyObject_Vectorcall(Object *, Object *const *, size_t, Object *);
char *PyOS_double_to_string(double, char, int, int, int *);
double PyOS_string_to_double(const uint8_t *, const uint8_t **, Object *);
Object *PyTuple_GetItem(Object *, ptrdiff_t);
Object *PyTuple_New(ptrdiff_t);
Object *PyTuple_Pack(ptrdiff_t, ...);
int PyTuple_SetItem(Object *, ptrdiff_t, Object *);
ptrdiff_t PyTuple_Size(Object *);
unsigned long PyType_GetFlags(Object *);
void *PyType_GetSlot(Object *, int);
const uint8_t *PyUnicode_AsUTF8AndSize(Object *, ptrdiff_t *);
int PyUnicode_CompareWithASCIIString(Object *, const char *);
Object *PyUnicode_DecodeUTF8(const uint8_t *, ptrdiff_t, const char *);
