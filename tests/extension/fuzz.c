/* Feeds damaged commands to the readers of formats.h:  fuzz INPUTS [SEED]
 *
 * Input and output end exactly where their memory ends, so AddressSanitizer sees a single byte too
 * many.  It prints the number of inputs, and how many of them began with a valid command in RESP
 * and in MessagePack.
 */

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include "formats.h"

#define ROOM 2048

static uint64_t state = 1;

static size_t below(size_t limit)
{
    state = state * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(state >> 33) % limit;
}

static uint8_t *resp_number(uint8_t *out, char sign, size_t number)
{
    *out++ = (uint8_t)sign;
    for (size_t unit = number > 99 ? 100 : number > 9 ? 10 : 1; unit; unit /= 10)
        *out++ = (uint8_t)('0' + number / unit % 10);
    *out++ = '\r';
    *out++ = '\n';
    return out;
}

/* Writes one or two valid commands, and returns their size. */
static size_t invent(uint8_t *start, bool resp)
{
    static const uint8_t filler[300] = "SET\r\n$3\r\n*1\xc4\xdc";
    uint8_t *out = start;
    for (size_t commands = 1 + below(2); commands; commands--) {
        size_t words = below(16) ? 1 + below(3) : 17;
        out = resp ? resp_number(out, '*', words) : pack_array(out, words);
        while (words--) {
            Word word = {filler, words == 1 && !below(8) ? 250 + below(12) : below(12)};
            if (resp) {
                out = resp_number(out, '$', word.size);
                memcpy(out, word.at, word.size);
                memcpy(out + word.size, "\r\n", 2);
                out += word.size + 2;
            } else {
                out = pack_word(out, word);
            }
        }
    }
    return (size_t)(out - start);
}

/* Overwrites, inserts, removes and cuts off bytes; returns the new size. */
static size_t damage(uint8_t *data, size_t size)
{
    static const char telling[] = "0199*$-\r\n\x90\x9f\xc4\xc5\xc6\xcc\xcf\xdc\xdd\xff";
    for (size_t changes = below(4); changes && size; changes--) {
        size_t at = below(size), run = below(4) ? 1 : 1 + below(24);
        int byte = below(4) ? telling[below(sizeof telling)] : (int)below(256);
        switch (below(4)) {
        case 0:
            data[at] = (uint8_t)byte;
            break;
        case 1:
            memmove(data + at + run, data + at, size - at);
            memset(data + at, byte, run);
            size += run;
            break;
        case 2:
            memmove(data + at, data + at + 1, --size - at);
            break;
        default:
            size = at;
        }
    }
    return size;
}

/* Every command that is accepted must be readable again, and no longer than it was. */
static bool translates(Reader in, uint8_t *out)
{
    for (bool any = false;; any = true) {
        Head head, again;
        Reader before = in, packed = {out, out};
        if (!translate_command(&in, &out, &head))
            return any;
        packed.end = out;
        assert(left(&packed) <= left(&before) - left(&in));
        assert(unpack_command(&packed, &again) && !left(&packed) && again.words == head.words);
        assert(again.name.size == head.name.size);
        assert(!memcmp(again.name.at, head.name.at, head.name.size));
    }
}

static bool unpacks(Reader in)
{
    Head head;
    uint64_t number;
    bool any = false;
    for (Reader numbers = in; unpack_unsigned(&numbers, &number);)
        assert(numbers.at <= numbers.end);
    for (; unpack_command(&in, &head); any = true)
        assert(head.words && head.name.at + head.name.size <= in.at && in.at <= in.end);
    return any;
}

int main(int count, char **arguments)
{
    long inputs = count > 1 ? atol(arguments[1]) : 0, translated = 0, unpacked = 0;
    state = count > 2 ? (uint64_t)atol(arguments[2]) : 1;
    uint8_t made[ROOM], *input = malloc(ROOM), *output = malloc(ROOM);
    for (long number = 0; number < inputs; number++) {
        size_t size = damage(made, invent(made, number % 2));
        Reader in = {memcpy(input + ROOM - size, made, size), input + ROOM};
        translated += translates(in, output + ROOM - size);
        unpacked += unpacks(in);
    }
    printf("%ld %ld %ld\n", inputs, translated, unpacked);
    free(input);
    free(output);
}
