# Not the module apt, which needs python3-apt and a package source even if all dependencies are there.
# While an upgrade is unfinished, upgraded hosts are checked too, so that a repeated run stops where the last one did.
- name: Install the package, and wait for the agent of {{ _l2sync_turn }}
  ansible.builtin.shell: |
    set -e
    file={{ _l2sync_package_file | quote }} timeout={{ l2sync_timeout | quote }}
    fail() { echo "$1, so no further host is upgraded. See l2sync status and journalctl -u l2sync." >&2; exit 1; }
    wait_for() { for _ in $(seq {{ _l2sync_attempts }}); do "$@" && return; sleep 1; done; return 1; }
    answers() { l2sync status >/dev/null; }
    has_peers() { l2sync status --check | grep -q ' online=[1-9]'; }
    is_in_sync() { l2sync flush --timeout "$timeout"; }

    # Only what held before is required afterwards, so that an upgrade can repair a cluster.
    state=$(systemctl is-active l2sync || true) had_peers= was_in_sync=
    if [ {{ _l2sync_version.stdout | quote }} = current ]; then
        echo "nothing changed: the package is installed"
    else
        if [ "$state" = active ] && has_peers; then
            had_peers=yes
            if is_in_sync; then was_in_sync=yes; fi
        fi
        install() { apt-get install --yes --option DPkg::Lock::Timeout=120 "$file"; }
        install || { apt-get update && install; } || exit
    fi

    case $state in
        "" | inactive | unknown) exit 0 ;;
        failed) systemctl reset-failed l2sync && systemctl start l2sync || fail "The agent does not start" ;;
    esac
    wait_for answers || fail "The agent does not answer"
    [ -z "$had_peers" ] || wait_for has_peers || fail "The agent finds no other host"
    [ -z "$was_in_sync" ] || is_in_sync || fail "The host is not in sync again"
  environment:
    DEBIAN_FRONTEND: noninteractive
  when:
    - inventory_hostname == _l2sync_turn
    - _l2sync_version.stdout != 'current' or 'outdated' in _l2sync_versions
  any_errors_fatal: true
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)
