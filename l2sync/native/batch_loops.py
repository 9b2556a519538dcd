"""The loops over batches of entries, files and datagrams: compiled, or their twins, as the package has chosen."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from . import twin as _chosen
else:
    from . import _chosen

add_watches = _chosen.add_watches
are_missing = _chosen.are_missing
birth_times = _chosen.birth_times
bucket_digests = _chosen.bucket_digests
by_directory = _chosen.by_directory
compare_entries = _chosen.compare_entries
expand_records = _chosen.expand_records
find_names = _chosen.find_names
hash_each = _chosen.hash_each
highest_counters = _chosen.highest_counters
inspect_entries = _chosen.inspect_entries
inspect_small = _chosen.inspect_small
join_versions = _chosen.join_versions
make_records = _chosen.make_records
read_directory = _chosen.read_directory
read_files = _chosen.read_files
receive_datagrams = _chosen.receive_datagrams
remove_watches = _chosen.remove_watches
scan_files = _chosen.scan_files
send_datagrams = _chosen.send_datagrams
set_rights = _chosen.set_rights
take_files = _chosen.take_files
