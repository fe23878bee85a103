#compdef helios
# Completion of helios for zsh.

_helios() {
  local -a answer described
  local line
  answer=("${(@f)$(${~words[1]} completion --candidates -- "${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)}")
  for line in "${(@)answer[2,-1]}"; do
    described+=("${line/$'\t'/:}")
  done
  if (( $#described )); then
    _describe helios described
    return
  fi
  compset -P 1 '-*='
  case $answer[1] in
    files) _files ;;
    dirs) _files -/ ;;
    *) return 1 ;;
  esac
}

# zsh runs this file as the function if it finds it in fpath, under the name _helios.
if [[ $funcstack[1] == _helios ]]; then
  _helios "$@"
else
  compdef _helios helios
fi
