"""`python -m comitia` is the `comitia` command."""

import sys

if __name__ == "__main__":
    if not sys.flags.safe_path:  # files in the current folder must not replace Python's modules
        sys.path.append(sys.path.pop(0))

    from comitia.cli import main

    main()
