# Written by helios. PostgreSQL runs this script in place of restore_command, with %f, %p and %r.
copy=pg_wal/pgsql_tmp.restore.$$

fetch() {
  sh -c @COMMAND@ >&2
  status=$?
  trap '' PIPE
  echo $status 2>/dev/null || rm -f "$copy" # the call was given up
}

# Waits for 2 seconds, and for up to 20 while only the archive has the standby's next WAL.
timer() {
  exec 2>/dev/null
  sleep 2
  waited=2
  while [ $waited -lt 20 ] && [ -f pgsql_tmp.restore.needed ] && kill -0 $$; do
    sleep 1
    waited=$((waited + 1))
  done
  echo late
}

# A segment begins with the system identifier and its own size at the offsets 24 and 32
# (XLogLongPageHeaderData in xlog_internal.h). pg_control begins with the system identifier.
is_valid() {
  case $1 in
  *.history) grep -Eq '^[0-9]+[[:blank:]]+[0-9A-F]+/[0-9A-F]+' "$copy" ;;
  *)
    [ "$(od -An -j24 -N8 -tx1 "$copy")" = "$(od -An -N8 -tx1 global/pg_control)" ] &&
      [ $(($(wc -c <"$copy"))) = $(($(od -An -j32 -N4 -tu4 "$copy"))) ]
    ;;
  esac
}

if [ -f pgsql_tmp.restore.late ] && [ -n "$(find pgsql_tmp.restore.late -mmin -2)" ]; then
  exit 1
fi
rm -f "$copy"
result=$({
  fetch "$@" &
  timer &
} | { read -r first && echo "$first"; })
case $result in
0)
  is_valid "$1" && exec mv -f "$copy" "$2"
  echo "helios: restore_command has returned no valid $1 of this cluster" >&2
  ;;
late)
  touch pgsql_tmp.restore.late
  echo "helios: restore_command has not answered for $1: it is not used for two minutes" >&2
  ;;
esac
rm -f "$copy"
exit 1
