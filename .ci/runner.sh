# shellcheck shell=bash
# Runs a list of named jobs. A list such as .ci/run declares its jobs in order, and then calls `run_jobs "$@"`:
#
#   needs JOB...               the jobs below need these, which therefore also run when one of them runs alone
#   job NAME COMMAND...        a program, or a shell function, which sees only exported variables
#   background NAME COMMAND... starts here, and runs beside the jobs below
#   await NAME...              waits for background jobs, and prints their output
#
# The list defines `prepare`, which is called before the first job. If it sets `records` to a directory, a job that has
# passed on this commit does not run again. The summary repeats the lines that begin with `skipped: ` or `measured: `.

job_minutes_max=20
names=() steps=() current_needs=''
declare -A command_of=() needs_of=() is_chosen=() pid_of=() result_of=() seconds_of=()
# Each process inherits this variable from its job. Process groups would not do: `timeout` and browsers leave them.
mark=CI_JOB_OF_$$

wrong() { echo "error: $*" >&2; exit 2; }

needs() {
    local name
    for name; do [ -n "${command_of[$name]:-}" ] || wrong "job \"$name\" is needed before it is declared"; done
    current_needs=$*
}

background() {
    [ -z "${command_of[$1]:-}" ] || wrong "two jobs are named \"$1\""
    names+=("$1")
    steps+=("start $1")
    command_of[$1]=$(printf '%q ' "${@:2}")
    needs_of[$1]=$current_needs
}

await() { steps+=("${@/#/finish }"); }

job() { background "$@"; await "$1"; }

usage() {
    sed -n '2,/^[^#]/s/^# \?//p' "$0"
    cat <<END

usage: $0 [OPTION ...] [JOB ...]

  JOB           run only this job and the jobs that it needs; a pattern such as 'build*' names several
  --list        print the jobs and their commands
  --keep-going  run the other jobs after one has failed
END
    [ -z "${records:-}" ] || echo "  --again       also run the jobs that have passed on this commit"
}

read_arguments() {
    local argument name count
    named=() keeps_going='' runs_again=''
    for argument; do
        case $argument in
            -h | --help) usage; exit ;;
            --list) for name in "${names[@]}"; do printf '%-22s %s\n' "$name" "${command_of[$name]% }"; done; exit ;;
            --keep-going) keeps_going=1 ;;
            --again) runs_again=1 ;;
            -*) wrong "unknown option $argument; see $0 --help" ;;
            *)
                count=${#named[@]}
                # shellcheck disable=SC2053 # it is a pattern
                for name in "${names[@]}"; do [[ $name != $argument ]] || named+=("$name"); done
                [ ${#named[@]} -gt "$count" ] || wrong "no job is named \"$argument\"; see $0 --list"
                ;;
        esac
    done
}

# Prints the commit that is checked out, or nothing if the tree has changes.
clean_commit() { [ -n "$(git status --porcelain)" ] || git rev-parse HEAD; }

# A job that is needed runs even if it has passed before: another run may have replaced what it built.
choose() {
    local need
    is_chosen[$1]=1
    for need in ${needs_of[$1]}; do choose "$need"; done
}

choose_jobs() {
    local name
    for name in "${named[@]}"; do choose "$name"; done
    [ ${#named[@]} = 0 ] || return 0
    for name in "${names[@]}"; do
        if [[ -n $commit && -z $runs_again && -f $records/$commit/$name ]]; then
            result_of[$name]='passed earlier'
            read -r "seconds_of[$name]" <"$records/$commit/$name"
            tail -n +2 "$records/$commit/$name" >"$work/$name.notes"
        else
            choose "$name"
        fi
    done
    for name in "${!is_chosen[@]}"; do
        unset "result_of[$name]" "seconds_of[$name]"
        rm -f "$work/$name.notes"
    done
}

start() {
    local name=$1 other
    [ -n "${is_chosen[$name]:-}" ] || return 0
    # A failure in the background ends the run as early as possible.
    for other in "${!pid_of[@]}"; do [ ! -s "$work/$other.end" ] || finish "$other"; done
    for other in ${needs_of[$name]}; do
        finish "$other"
        [ "${result_of[$other]:-}" = passed ] || return 0
    done
    # The output goes to a file. With a pipe, the run would wait for each process that the job has left behind.
    : >"$work/$name.log"
    {
        started=$SECONDS code=0
        # Bash makes background processes ignore these signals, but tests send them.
        env --default-signal=INT,QUIT "$mark=$name" bash -euo pipefail -c ". \"\$1\"; ${command_of[$name]}" \
            "$name" "$work/functions" || code=$?
        echo "$code $((SECONDS - started))" >"$work/$name.end"
    } >>"$work/$name.log" 2>&1 </dev/null 9>&- &
    pid_of[$name]=$!
}

# Prints the output of a job until it ends, and notes its result.
finish() {
    local name=$1 code=1 seconds=0
    [ -n "${pid_of[$name]:-}" ] || return 0
    printf '\n== %s (at %s)\n' "$name" "$(clock "$SECONDS")"
    # In the background, because bash handles a signal only between commands and during `wait`.
    tail --lines +1 --follow --sleep-interval 0.1 --pid "${pid_of[$name]}" "$work/$name.log" &
    wait $! || true
    wait "${pid_of[$name]}" || true
    unset "pid_of[$name]"
    stop_processes "$name"
    read -r code seconds <"$work/$name.end" || true
    seconds_of[$name]=$seconds
    result_of[$name]=$([ "$code" = 0 ] && echo passed || echo FAILED)
    notes "$work/$name.log" >"$work/$name.notes" || true
    echo "== $name: ${result_of[$name]} in $(clock "$seconds")"
    record "$name"
    [ "$code" = 0 ] || [ -n "$keeps_going" ] || exit 1
}

# Prints the lines of a log that the summary repeats, and the Rust tests that cargo has ignored. Many tests with one reason
# would hide the others, so they are counted.
notes() {
    sed -nE 's/^test (.+) \.\.\. ignored, (.+)/skipped: \1: \2/; /^(skipped|measured): /p' "$1" | awk -F ': ' '
        { line[NR] = $0; reason[NR] = $NF; count[$NF]++ }
        END {
            for (at = 1; at <= NR; at++) {
                tests = count[reason[at]]
                print (tests > 5 ? "skipped: " tests " tests: " reason[at] : line[at])
            }
        }' | sort -u
}

record() {
    [ -n "$commit" ] || return 0
    mkdir -p "$records/$commit"
    if [ "$(clean_commit)" != "$commit" ]; then
        echo "the tree has changed during the run, so this result is not recorded"
    elif [ "${result_of[$1]}" = passed ]; then
        { echo "${seconds_of[$1]}"; cat "$work/$1.notes"; } >"$records/$commit/$1"
    else
        rm -f "$records/$commit/$1"
    fi
}

# stop_processes REGEX: ends the processes of these jobs. They get 10 s to stop their servers and delete their files.
stop_processes() {
    local round pids
    for round in {1..60}; do
        mapfile -t pids < <(grep -lszx "$mark=$1" /proc/[0-9]*/environ | cut -d / -f 3)
        [ ${#pids[@]} -gt 0 ] || return 0
        if [ "$round" = 1 ]; then kill -TERM "${pids[@]}" 2>/dev/null || true; fi
        if [ "$round" -gt 50 ]; then kill -KILL "${pids[@]}" 2>/dev/null || true; fi
        sleep 0.2
    done
}

clock() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

summarize() {
    local name result time
    printf '\n== summary (at %s)\n' "$(clock "$SECONDS")"
    for name in "${names[@]}"; do
        [ -n "${is_chosen[$name]:-}${result_of[$name]:-}" ] || continue
        result=${result_of[$name]:-not run} time=''
        [ -z "${pid_of[$name]:-}" ] || result=stopped
        [ -z "${seconds_of[$name]:-}" ] || time=$(clock "${seconds_of[$name]}")
        # This is no failure, because a busy machine must give the same result.
        [ "${seconds_of[$name]:-0}" -le $((job_minutes_max * 60)) ] || result+=", in over $job_minutes_max minutes"
        printf '%-22s %6s  %s\n' "$name" "$time" "$result"
        [ ! -f "$work/$name.notes" ] || sed 's/^/    /' "$work/$name.notes"
    done
}

end_run() {
    trap '' INT TERM HUP
    stop_processes '.*'
    wait
    summarize
    rm -rf "$work"
}

run_jobs() {
    local step name
    read_arguments "$@"
    prepare
    commit=''
    if [ -n "${records:-}" ]; then
        commit=$(clean_commit)
        [ -n "$commit" ] || echo "the tree has changes, so this run neither uses nor records earlier results"
    fi
    work=$(mktemp -d)
    trap end_run EXIT
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 143' TERM
    declare -f >"$work/functions"
    choose_jobs
    await "${names[@]}"
    for step in "${steps[@]}"; do "${step% *}" "${step#* }"; done
    for name in "${!is_chosen[@]}"; do [ "${result_of[$name]:-}" = passed ] || exit 1; done
    # Bash reads a script while it runs it, and the list may have been edited meanwhile.
    exit 0
}
