# shellcheck shell=sh
# Runs epmd and the server $1 in the directory $2. A line on standard input kills both. The end of the input means that the test
# process is gone, so the directory is removed too.
trap '' HUP INT TERM
exec >>server.log 2>&1

epmd &
epmd=$!
until epmd -names >/dev/null; do
  kill -0 "$epmd" || break
  sleep 0.1
done

{ sh -c 'echo $$ >pid && exec "$0"' "$1"; touch exited; } &

read -r _
gone=$?
[ -e exited ] || kill -KILL "$(cat pid)"
kill -KILL "$epmd"
wait
[ "$gone" = 0 ] || rm -rf "$2"
