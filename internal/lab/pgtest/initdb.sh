#!/bin/sh
# initdb: replaces the program @initdb@ while tests run. It copies the data directory that the
# first call with the same options has created. Several calls of one test get different system
# identifiers, like with the real initdb, but every test gets the same ones.
set -eu
options= dir= last=
for arg; do
  case $last in
    --pgdata) dir=$arg ;;
    --pwfile) # each cluster of companions has a password of its own, so its template would only fill the memory
      if [ "$(cat "$arg")" != "${HELIOS_TEST_PASSWORD:-}" ]; then exec @initdb@ "$@"; fi
      ;;
    *) options="$options $arg" ;;
  esac
  last=$arg
done
if [ -z "$dir" ] || [ -z "${HELIOS_TEST_STARTED:-}" ]; then exec @initdb@ "$@"; fi

call=1
until mkdir "$HELIOS_TEST_STARTED.$call" 2>/dev/null; do
  call=$((call + 1))
  if [ $call = 1000 ]; then exec @initdb@ "$@"; fi
done
template=@templates@/initdb-$call-$(echo "$options" | cksum | tr ' ' -)
if [ ! -d "$template" ]; then
  @initdb@ "$@"
  mkdir "$template.$$"
  cp -R "$dir/." "$template.$$"
  ln -sn "$template.$$" "$template" 2>/dev/null || rm -r "$template.$$" # another test has created it
else
  cp -R "$template/." "$dir"
fi
