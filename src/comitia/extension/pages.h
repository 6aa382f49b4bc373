/* Compares two images of a page, as `comitia.engine.pages.page.difference` does. */

static PyObject *changed_runs(PyObject *old_image, PyObject *new_image, PyObject *gap_bytes)
{
    Word old, new, gap;
    if (!word_of(old_image, &old) || !word_of(new_image, &new) || !word_of(gap_bytes, &gap)
        || old.size != new.size)
        return NULL;
    OWNED runs = PyList_New(0);
    for (size_t at = 0; runs;) {
        while (at + 16 <= new.size && memcmp(old.at + at, new.at + at, 16) == 0)
            at += 16;
        while (at < new.size && old.at[at] == new.at[at])
            at++;
        if (at == new.size)
            return Py_NewRef(runs);
        size_t start = at++, end = at;
        for (; at < new.size && at - end < gap.size; at++)
            if (old.at[at] != new.at[at])
                end = at + 1;
        OWNED offset = PyLong_FromSize_t(start);
        OWNED data = offset ? bytes_of((Word){new.at + start, end - start}) : NULL;
        OWNED run = data ? PyTuple_Pack(2, offset, data) : NULL;
        if (!run || PyList_Append(runs, run) < 0)
            break;
    }
    return NULL;
}
