# Sourced by bin/start and bin/test: makes .venv in the checkout, once for each pyproject.toml.
# shellcheck shell=bash

is_usable() { # python
    # The candidate is run, since a name on the PATH may be an empty shim.
    "$1" -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 14))' >/dev/null 2>&1
}

has_wheels() { # python
    # Elsewhere, pip must compile LevelDB's binding.  See leveldb_binding.py.
    "$1" -c '
import sys, sysconfig
is_standard = sys.implementation.name == "cpython" and not sysconfig.get_config_var("Py_GIL_DISABLED")
sys.exit(not (is_standard and sys.version_info[:2] == (3, 14)))' >/dev/null 2>&1
}

python_from_uv() { # uv downloads it if necessary
    local version
    command -v uv >/dev/null && read -r version <"${BASH_SOURCE[0]%/*}/../.python-version" &&
        uv run --no-project --python "$version" python -c 'import sys; print(sys.executable)'
}

find_python() {
    local candidate fallback=
    if [ -n "${PYTHON:-}" ] && is_usable "$PYTHON"; then
        echo "$PYTHON"
        return 0
    fi
    for candidate in python3 python3.{14..19}; do
        is_usable "$candidate" || continue
        if has_wheels "$candidate"; then
            echo "$candidate"
            return 0
        fi
        fallback=${fallback:-$candidate}
    done
    python_from_uv && return 0
    if [ -n "$fallback" ]; then
        echo "$fallback"
        return 0
    fi
    echo "uring needs Python 3.14 or newer with its venv module (Debian: apt install python3-venv);" >&2
    echo "none was found on the PATH.  Install uv, which provides one, or set PYTHON to its path." >&2
    return 1
}

missing_build_tools() { # python; prints a line for each one that compiling plyvel needs
    local compiler headers
    compiler=${CXX:-$("$1" -c 'import sysconfig; print(sysconfig.get_config_var("CXX") or "c++")')}
    compiler=${compiler%% *}
    headers=$("$1" -c 'import sysconfig; print(sysconfig.get_path("include"))')
    if ! command -v -- "$compiler" >/dev/null; then
        echo "a C++ compiler (Debian: apt install g++; Fedora: dnf install gcc-c++)"
        [ -e /usr/include/leveldb/db.h ]
    else
        # shellcheck disable=SC2086
        "$compiler" ${CPPFLAGS:-} ${CXXFLAGS:-} -E -x c++ - <<<'#include <leveldb/db.h>' >/dev/null 2>&1
    fi || echo "LevelDB's headers (Debian: apt install libleveldb-dev; Fedora: dnf install leveldb-devel)"
    if [ ! -e "$headers/Python.h" ]; then
        echo "Python's headers (Debian: apt install python3-dev; Fedora: dnf install python3-devel)"
    fi
}

can_install() { # python; otherwise says what is missing
    local missing=
    has_wheels "$1" || missing=$(missing_build_tools "$1")
    [ -n "$missing" ] || return 0
    echo "$("$1" --version) has no wheel of plyvel, and compiling it needs:"
    echo "  - ${missing//$'\n'/$'\n'  - }"
    echo "Install what is listed, or uv or CPython 3.14, which need none of it.  Then try again."
    return 1
}

set_up() { # checkout extras-or-empty
    local root=$1 extras=$2 venv=$1/.venv python wanted stamp
    wanted=$(cat "$root"/{pyproject.toml,bin/setup.sh,src/uring/__init__.py} | cksum)
    stamp=$venv/.uring-${extras:-runtime}
    # The path is part of the stamp: a checkout that was moved has an environment that was not.
    if [ -x "$venv/bin/python" ] && [ "$(cat "$stamp" 2>/dev/null)" = "$wanted $root" ]; then
        return 0
    fi
    if ! "$venv/bin/python" -c pass 2>/dev/null || ! ls "$venv"/.uring-* >/dev/null 2>&1 ||
        ! grep -qF " $root" "$venv"/.uring-*; then
        python=$(find_python) && can_install "$python" >&2 || return 1
        "$python" -m venv --clear "$venv" || return 1
    fi
    echo "Setting up $venv (once) ..." >&2
    if ! "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile \
        --no-cache-dir --editable "$root${extras:+[$extras]}"; then
        echo "The installation failed.  pip has printed the reason above." >&2
        return 1
    fi
    # trial does not look for tests in the current directory.
    echo "$root" >"$("$venv/bin/python" -c 'import site; print(site.getsitepackages()[0])')/uring-tests.pth"
    # Otherwise each command compiles them again where PYTHONDONTWRITEBYTECODE is set.  bin/test unsets
    # it, and imports only a small part of its extras.
    if [ -z "$extras" ]; then
        "$venv/bin/python" -m compileall -qq -j0 -x 'site-packages/.*/tests?/' \
            "$venv/lib" "$root/src" "$root/contrib" || true
    fi
    echo "$wanted $root" >"$stamp"
}
