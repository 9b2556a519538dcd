# Prints the newest Python for which the package has wheels. The services can't reach one in a home directory.
find_python() {
    for version in 3.15 3.14; do
        for place in /usr/bin /usr/local/bin; do
            found=$(realpath -e "$place/python$version" 2>/dev/null) || continue
            case $found in /root/* | /home/*) continue ;; esac
            echo "$place/python$version"
            return 0
        done
    done
    echo "l2sync needs python3.14 or python3.15 in /usr/bin or /usr/local/bin, and no link into a home directory." >&2
    echo "Install one there, and repeat this command." >&2
    return 1
}
