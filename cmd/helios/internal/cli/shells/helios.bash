# Completion of helios for bash.

_helios() {
  # bash splits words at = and :. Join the parts that have no space between them.
  local line=${COMP_LINE:0:COMP_POINT} words=() word i
  for ((i = 0; i < COMP_CWORD; i++)); do
    word=${COMP_WORDS[i]}
    if ((i == 0)) || [[ $line == [[:space:]]* ]]; then words+=("$word"); else words[${#words[@]} - 1]+=$word; fi
    line=${line#*"$word"}
  done
  if [[ $line == [[:space:]]* ]]; then words+=("${line#"${line%%[![:space:]]*}"}"); else words[${#words[@]} - 1]+=$line; fi

  # bash replaces only $2, which is the end of the word.
  local kept=${words[${#words[@]} - 1]%"$2"} paths
  COMPREPLY=()
  {
    read -r paths
    while IFS=$'\t' read -r word _; do COMPREPLY+=("${word#"$kept"}"); done
  } < <("${1/#\~\//$HOME/}" completion --candidates -- "${words[@]:1}" 2>/dev/null)
  case $paths in
    files) compopt -o default ;;
    dirs) compopt -o dirnames ;;
  esac
}

complete -F _helios helios
