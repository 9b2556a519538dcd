/* Reed-Solomon symbols by Lagrange interpolation over GF(2^8) with the polynomial 0x11d. ISA-L multiplies. */
#include "compiled.h"

#include <isa-l/erasure_code.h>

enum { ORDER = 255, TABLE_SIZE = 32 /* bytes that ISA-L needs for a coefficient */ };

struct field {
    uint8_t exp[ORDER], log[ORDER + 1]; /* log[0] is 0, so that a sum of logarithms leaves out the factor 0 */
};

static void make_field(struct field *field) {
    field->log[0] = 0;
    for (unsigned power = 0, value = 1; power < ORDER; power++, value = value & 0x80 ? value << 1 ^ 0x11d : value << 1) {
        field->exp[power] = (uint8_t)value;
        field->log[value] = (uint8_t)power;
    }
}

static uint8_t point_of(const struct field *field, uint8_t number) { return number ? field->exp[number - 1] : 0; }

/* The logarithm of the product of all differences between a point and the others. */
static unsigned log_product(const struct field *field, uint8_t point, const uint8_t *points, int k) {
    unsigned sum = 0;
    for (int other = 0; other < k; other++) sum += field->log[point ^ points[other]];
    return sum % ORDER;
}

/* One row of k Lagrange coefficients for each wanted symbol. */
static void make_matrix(const uint8_t *known, int k, const uint8_t *wanted, int rows, uint8_t *matrix) {
    struct field field;
    uint8_t points[MAX_SYMBOLS];
    unsigned weights[MAX_SYMBOLS];
    make_field(&field);
    for (int column = 0; column < k; column++) points[column] = point_of(&field, known[column]);
    for (int column = 0; column < k; column++) weights[column] = log_product(&field, points[column], points, k);
    for (int row = 0; row < rows; row++) {
        uint8_t point = point_of(&field, wanted[row]);
        unsigned product = log_product(&field, point, points, k) + 2 * ORDER;
        for (int column = 0; column < k; column++)
            *matrix++ = field.exp[(product - field.log[point ^ points[column]] - weights[column]) % ORDER];
    }
}

/* Mark these numbers as seen. Returns whether none was seen before. */
static int all_new(const uint8_t *numbers, Py_ssize_t count, uint8_t *seen) {
    for (Py_ssize_t at = 0; at < count; at++)
        if (seen[numbers[at]]++) return 0;
    return 1;
}

PyObject *interpolate(PyObject *Py_UNUSED(module), PyObject *args) {
    const uint8_t *known, *symbols, *wanted;
    Py_ssize_t k, total, rows;
    uint8_t seen[MAX_SYMBOLS] = {0}, *sources[MAX_SYMBOLS], *targets[MAX_SYMBOLS];
    if (!PyArg_ParseTuple(args, "y#y#y#", &known, &k, &symbols, &total, &wanted, &rows)) return NULL;
    /* Distinct bytes are at most MAX_SYMBOLS, which bounds k and rows. */
    if (!k || !all_new(known, k, seen) || !all_new(wanted, rows, seen)) return value_error("no symbol, or a number twice");
    if (total % k || total / k > MAX_BODY) return value_error("symbols of a wrong size");
    Py_ssize_t size = total / k;

    PyObject *result = PyBytes_FromStringAndSize(NULL, rows * size);
    if (!result || !rows || !size) return result;
    uint8_t *matrix = PyMem_Malloc(rows * k * (1 + TABLE_SIZE));
    if (!matrix) {
        Py_DECREF(result);
        return PyErr_NoMemory();
    }
    for (Py_ssize_t column = 0; column < k; column++) sources[column] = (uint8_t *)symbols + column * size;
    for (Py_ssize_t row = 0; row < rows; row++) targets[row] = (uint8_t *)PyBytes_AsString(result) + row * size;
    Py_BEGIN_ALLOW_THREADS
    make_matrix(known, (int)k, wanted, (int)rows, matrix);
    ec_init_tables((int)k, (int)rows, matrix, matrix + rows * k);
    ec_encode_data((int)size, (int)k, (int)rows, matrix + rows * k, sources, targets);
    Py_END_ALLOW_THREADS
    PyMem_Free(matrix);
    return result;
}
