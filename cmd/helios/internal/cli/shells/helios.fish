# Completion of helios for fish.

function __helios_complete
    set -l words (commandline -opc)
    set -l word (commandline -ct)
    set -l answer ($words[1] completion --candidates -- $words[2..] "$word" 2>/dev/null)
    string join \n -- $answer[2..]
    # For a command that it does not know, fish completes paths, also after --flag=.
    switch "$answer[1]"
        case files
            complete -C "__helios_paths $word"
        case dirs
            complete -C "__helios_paths $word" | string match -e -r '/$'
    end
end

complete -c helios -e
complete -c helios -f -a '(__helios_complete)'
