#!/bin/bash
# Replaces a program in ROOT/usr/lib/postgresql/N/bin, and starts it with the libraries and time
# zones under ROOT. argv[0] remains this file's path, from which PostgreSQL locates its other files.
self=$(/bin/readlink -f "$0")
root=${self%/usr/lib/postgresql/*}
shopt -s nullglob
for folder in "$root"/{,usr/}lib/*-linux-*; do
	export LD_LIBRARY_PATH=$folder${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
done
[ ! -d "$root/usr/share/zoneinfo" ] || exec 9< "$root/usr/share/zoneinfo"
exec -a "$self" "$root/programs/${self##*/}" "$@"
