"""The completion script for each shell. The scripts only relay words; the logic is in `commands.py`."""

PROGRAM = "holdfast"
VARIABLE = "_HOLDFAST_COMPLETE"
"""The environment variable that the scripts set to the name of their shell."""

_BASH = """\
# Completion of holdfast for bash.
_holdfast() {
  local found=() name
  COMPREPLY=()
  while IFS= read -r name; do found+=("$name"); done < <(
    COMP_LINE="${COMP_LINE:0:COMP_POINT}" COMP_WORDBREAKS="$COMP_WORDBREAKS" _HOLDFAST_COMPLETE=bash \\
      "$(type -P "$1" || echo holdfast)" 2> /dev/null < /dev/null
  )
  if [[ ${found[0]} == files ]]; then
    if [[ $2 != @* ]]; then compopt -o default 2> /dev/null; return; fi
    while IFS= read -r name; do
      if [[ -d $name ]]; then name+=/; fi
      printf -v name '@%q' "$name"
      found+=("$name")
    done < <(compgen -f -- "${2#@}")
  fi
  COMPREPLY=("${found[@]:1}")
  if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == *[/=] ]]; then compopt -o nospace 2> /dev/null; fi
}
complete -F _holdfast holdfast
"""

_ZSH = """\
#compdef holdfast
# Completion of holdfast for zsh.
_holdfast() {
  local -a found names open shown
  local program=${(Q)words[1]}
  found=("${(@f)$(
    COMP_LINE="${(j: :)words[1,CURRENT-1]} $QIPREFIX$PREFIX" _HOLDFAST_COMPLETE=zsh \\
      ${commands[$program]:-${commands[holdfast]:-$program}} 2> /dev/null < /dev/null
  )}")
  if [[ $found[1] == files ]]; then
    compset -P '*[=@]'
    _files
    return
  fi
  shift found
  names=(${${(M)found:#*[^/=]}%%$'\\t'*})
  shown=(${${(M)found:#*[^/=]}/$'\\t'/  -- })
  open=(${(M)found:#*[/=]})
  (( $#names )) && compadd -l -d shown -a names
  (( $#open )) && compadd -S '' -a open
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then _holdfast "$@"; else compdef _holdfast holdfast; fi
"""

_FISH = """\
# Completion of holdfast for fish.
function __holdfast_complete
  set -l line (commandline --current-process --cut-at-cursor | string collect)
  set -l found (env _HOLDFAST_COMPLETE=fish COMP_LINE=$line holdfast 2> /dev/null < /dev/null)
  if test "$found[1]" = files
    set -l word (commandline --current-token --cut-at-cursor)
    set -l before (string match --regex '^.*[=@]' -- $word)
    for path in (__fish_complete_path (string replace --regex '^.*[=@]' '' -- $word))
      echo $before$path
    end
  else
    string join \\n -- $found[2..]
  end
end
complete --command holdfast --no-files --arguments '(__holdfast_complete)'
"""

SCRIPTS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}
