# The parent of a temporary PostgreSQL server. Usage: watchdog.sh BINDIR FOLDER CONF DOWNLOAD CACHE
#
# Creates a private folder under FOLDER, initializes a cluster there, and appends CONF to its
# postgresql.conf. It then executes one command per line of standard input. After each step it
# prints "done" or "failed". The first answer also contains the folder or the error. At the end of
# input, it stops the server and removes the folder, as well as DOWNLOAD if that is set.
#
# Unless CACHE is empty, it names a folder that keeps the output of initdb for later servers.
set -u
bin=$1 conf=$3 download=$4 cache=$5
server=

# The parent may have exited already. SIGPIPE must not kill this script before the clean-up.
trap '' PIPE

dir=$(mktemp -d "$2/outbox-pg-XXXXXX" 2>&1) && dir=$(cd "$dir" && pwd -P) || { echo "failed $dir"; exit 0; }
trap clean_up EXIT
trap 'exit 1' HUP INT TERM
cd "$dir"
echo "done $dir"

clean_up() {
	halt INT 50 || halt QUIT 500 || halt KILL 500
	cd /
	rm -rf "$dir" ${download:+"$download"}
}

# postmasters prints the ids of the folder's server processes: this script's child, and the process
# in postmaster.pid, which differs after a restart with pg_ctl. Where /proc exists, it skips
# unrelated processes that have reused one of these ids.
postmasters() {
	named=
	[ ! -f data/postmaster.pid ] || read -r named <data/postmaster.pid
	[ "$named" != "$server" ] || named=
	for pid in $server $named; do
		kill -0 "$pid" 2>/dev/null || continue
		if [ -d /proc/self ]; then
			case $(readlink "/proc/$pid/cwd") in "$dir"*) ;; *) continue ;; esac
		fi
		echo "$pid"
	done
}

# halt SIGNAL N sends the signal and waits up to N * 20 ms for the server to be gone.
halt() {
	running=$(postmasters)
	[ -z "$running" ] || kill -s "$1" $running 2>/dev/null
	n=0
	while [ -n "$(postmasters)" ]; do
		[ $((n += 1)) -le "$2" ] || return 1
		sleep 0.02
	done
}

# start waits until the server accepts connections or exits. It allows 5 minutes, because crash
# recovery can be slow.
start() {
	"$bin/postgres" -D "$dir/data" </dev/null >>server.log 2>&1 &
	server=$!
	n=0
	until ready; do
		kill -0 "$server" 2>/dev/null && [ $((n += 1)) -le 15000 ] || return 1
		sleep 0.02
	done
}

# ready checks that postmaster.pid belongs to the current server (line 1), rather than a dead one,
# and that its state is "ready" (line 8).
ready() {
	[ -f data/postmaster.pid ] && read -r named <data/postmaster.pid &&
		[ "$named" = "$server" ] && grep -q '^ready' data/postmaster.pid
}

# save_cluster copies the new cluster to the cache. The rename is atomic, so no other watchdog sees
# a partial copy. It fails, harmlessly, if another watchdog was first.
save_cluster() {
	partial=$(mktemp -d "$cache/partial-XXXXXX") || return
	cp -Rp data "$partial" && mv "$partial/data" "$cache"
	rm -rf "$partial"
}

initialize() {
	if [ -n "$cache" ] && [ -d "$cache/data" ]; then
		cp -Rp "$cache/data" data
		return
	fi
	"$bin/initdb" --no-sync --auth trust --username postgres --encoding UTF8 --locale C \
		--pgdata data || return
	[ -z "$cache" ] || save_cluster || true
}

make_cluster() {
	initialize </dev/null >initdb.log 2>&1 &&
		printf '%s' "$conf" "unix_socket_directories = '$dir'
" >>data/postgresql.conf
}

answer() {
	if "$@"; then echo done; else echo failed; fi
}

answer make_cluster
while read -r command; do
	case $command in
	"halt fast") answer halt INT 1500 ;;
	"halt immediate") answer halt QUIT 1500 ;;
	start) answer start ;;
	*) echo "failed unknown command $command" ;;
	esac
done
