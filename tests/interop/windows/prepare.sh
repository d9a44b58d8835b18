# Makes conda-forge's Python for Windows, in $TO/python, run under Wine with requirements/windows.txt.
set -euo pipefail
home=$TO

# Microsoft's C runtime does not run on Wine, which has its own.
rm -f "$home"/python/{,Library/bin/}{api-ms-win-*,ucrtbase}.dll
# Wine 8 crashes in the queries of this module. Without it, Python's `platform` asks in an older way.
rm -f "$home/python/DLLs/_wmi.pyd"
"$PYTHON" -m pip --disable-pip-version-check --quiet install --no-warn-conflicts --no-compile \
  --target "$home/python/Lib/site-packages" --platform win_amd64 --python-version 3.14 \
  --ignore-requires-python --only-binary=:all: --no-deps --require-hashes -r requirements/windows.txt
echo ../../../../../src >"$home/python/Lib/site-packages/barnabas.pth"
# It lacks this call too, without which `shutil` copies in its own way.
echo "import _winapi; del _winapi.CopyFile2" >"$home/python/Lib/site-packages/wine.pth"

# Wheels that are written in Rust take random bytes from a library that Wine 8 lacks. This one only
# forwards that function to an older one with the same arguments.
printf 'LIBRARY bcryptprimitives\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$home/prng.def"
x86_64-w64-mingw32-ld --shared --entry 0 -o "$home/python/bcryptprimitives.dll" "$home/prng.def"

# A new prefix claims to be Windows 7, on which this Python does not start.
export WINEPREFIX=$home/prefix WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml="
wine winecfg -v win10 </dev/null >"$home/wine.log" 2>&1
wineserver --wait
