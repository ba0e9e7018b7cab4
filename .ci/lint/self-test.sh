# shellcheck shell=bash
# Part of .ci/lint/run. A linter that checks nothing would pass unnoticed while all scripts of its language are exempt.

# sample FILE LINE...
sample() {
    mkdir -p "$(dirname "$1")" && printf '%s\n' "${@:2}" >"$1"
}

# shellcheck disable=SC2016 # The samples' variables are not ours.
good_samples() {
    sample "$EXEMPT" '# A comment.' old.py
    sample old.py 'import os' 'def double(n): return 2 * n'
    sample .gitignore /ignored.sh
    sample ignored.sh 'echo $1'

    sample good.py 'import old' '' '' 'def four() -> int:' '    return old.double(2)'
    sample tests/untyped.py 'def double(n):' '    return 2 * n'
    sample 'good shell' '#!/bin/sh' 'echo "$1"'
    sample good-node '#!/usr/bin/env node' 'console.log(process.argv);'
}

# bad_sample LINTER FILE LINE...: prints the error that the file must get.
bad_sample() {
    sample "${@:2}"
    ! is_among "$1" "${LINTERS[@]}" || echo "error: $2 fails $1"
}

# shellcheck disable=SC2016 # Likewise.
bad_samples() {
    bad_sample ruff tests/unused.py 'import os'
    bad_sample ruff unused-python '#!/usr/bin/python3' 'import os'
    bad_sample mypy untyped.py 'def double(n):' '    return 2 * n'
    bad_sample mypy mistyped-python '#!/usr/bin/env python3' 'number: int = "one"'
    bad_sample shellcheck unquoted.sh '#!/bin/sh' 'echo $1'
    bad_sample shellcheck unquoted-shell '#!/usr/bin/env bash' 'echo $1'
    bad_sample shellcheck unquoted-library '# shellcheck shell=sh' 'echo $1'
    bad_sample eslint src/page.js 'document.title = process.title;'
    bad_sample eslint undefined-node '#!/usr/bin/env node' 'missing();'

    echo gone.sh >>"$EXEMPT"
    echo "error: gone.sh is in $EXEMPT, but there is no such script: remove the line"
}

self_test() (
    local output expected
    # In a git hook these name the real repository.
    unset "${!GIT_@}"
    git init --quiet "${scratch:?}/samples" && cd "$scratch/samples" || return

    good_samples
    output=$(lint_repository) || { printf 'error: the self-test refuses good scripts\n%s\n' "$output"; return 1; }

    git clean --quiet --force -- 'good*' tests
    expected=$(bad_samples | sort)
    git add untyped.py
    if output=$(lint_repository) || [ "$(grep '^error: ' <<<"$output" | sort)" != "$expected" ]; then
        printf 'error: the self-test expects a failure with\n%s\nbut got\n%s\n' "$expected" "$output"
        return 1
    fi
    echo "lint: the self-test passes good scripts, and gets its $(wc -l <<<"$expected") errors"
)
