"""Does what `python -m venv FOLDER` does, in a tenth of the time.

That command spends seconds on installing pip and compiling all its modules. This one only unpacks
the same wheel.

On macOS, FOLDER is a link to `VISIBLE`. In a folder that iCloud syncs, such as Documents, everything
below a name with a leading dot gets the flag "hidden". Python skips a hidden `.pth` file, and an
editable install depends on one. The ending `.nosync` also keeps the files out of iCloud.
"""

import os
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from zipfile import ZipFile

PIP = '#!/bin/sh\nexec "$(dirname "$0")/python" -P -m pip "$@"\n'
VISIBLE = "venv.nosync"


def main(folder: str, system: str = sys.platform) -> None:
    """Falls back on `python -m venv` where pip's wheel is missing; Debian's then names the package."""
    if system == "darwin" and not os.path.lexists(folder):
        os.symlink(VISIBLE, folder)
    if os.path.islink(folder):  # `venv` refuses a link.
        folder = os.path.realpath(folder)
    bundled = Path(sysconfig.get_path("stdlib"), "ensurepip", "_bundled")
    wheels = list(Path(sysconfig.get_config_var("WHEEL_PKG_DIR") or bundled).glob("pip-*.whl"))
    if len(wheels) != 1 or Path(folder, "bin", "pip").exists():
        sys.exit(subprocess.call([sys.executable, "-m", "venv", folder]))
    venv.create(folder, symlinks=True)
    with ZipFile(wheels[0]) as wheel:
        wheel.extractall(sysconfig.get_path("purelib", "venv", {"base": folder}))
    for name in ("pip", "pip3", f"pip{sysconfig.get_python_version()}"):
        Path(folder, "bin", name).write_text(PIP)
        Path(folder, "bin", name).chmod(0o755)


if __name__ == "__main__":
    main(sys.argv[1])
