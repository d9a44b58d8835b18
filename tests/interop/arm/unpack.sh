#!/usr/bin/env bash
# Unpacks conda-forge's Python for 64-bit Arm, and Debian's QEMU and cross-compiler, into an empty folder.
# It installs nothing on the machine, and needs neither root nor binfmt.
# Usage: unpack.sh FOLDER python3.X
set -euo pipefail
home=$1 python=$2
mkdir -p "$home"/apt/{lists,archives}/partial "$home/bin"
cd "$home"

touch apt/status
cat > apt/conf <<END
APT::Architecture "arm64";
#clear APT::Architectures;
APT::Architectures { "arm64"; "amd64"; };
#clear APT::Update;
Dir::State "$home/apt"; Dir::State::status "$home/apt/status"; Dir::Cache "$home/apt";
END
apt="apt-get -qq -c apt/conf"
# The cross-compiler uses the shared libraries of Debian's own compiler, which may not be first on the path.
gcc=$(/usr/bin/gcc -dumpversion)
$apt update
$apt install --download-only --no-install-recommends libc6-dev libstdc++6 "libgcc-$gcc-dev"
for each in apt/archives/*.deb; do dpkg -x "$each" root; done
$apt download qemu-user-static:amd64 {"gcc-$gcc","cpp-$gcc",binutils}-aarch64-linux-gnu:amd64
dpkg --fsys-tarfile qemu-user-static_*.deb | tar -x --strip-components 2 ./usr/bin/qemu-aarch64-static
for each in *aarch64-linux*.deb; do dpkg -x "$each" cross; done
rm -r apt ./*.deb
micromamba create -q -y -p "$home/python" -c conda-forge --platform linux-aarch64 --no-pyc "python=${python#python}" </dev/null

# With -0, sys.executable is this script, so child processes are emulated too.
cat > bin/python <<END
#!/bin/sh
exec "$home/bin/qemu-aarch64-static" -cpu neoverse-n1 -L "$home/root" -0 "\$0" "$home/python/bin/$python" "\$@"
END
echo "home = $home/python/bin" > pyvenv.cfg

# The first -I and the last -O win over those that the build passes.
runtime=$home/root/usr/lib/gcc/aarch64-linux-gnu/$gcc
cat > bin/cc <<END
#!/bin/sh
export LD_LIBRARY_PATH="$home/cross/usr/lib/x86_64-linux-gnu"
exec "$home/cross/usr/bin/aarch64-linux-gnu-gcc-$gcc" --sysroot="$home/root" -B"$runtime" -L"$runtime" \\
  -L"$home/root/lib/aarch64-linux-gnu" -isystem "$runtime/include" -I"$home/python/include/$python" "\$@" -O1
END
chmod +x bin/python bin/cc
