"""The command for root without the capability to read other users' files.

Another user could not even run it where the checkout is in root's home.
"""

import sys

COMMAND = ["setpriv", "--bounding-set=-dac_override,-dac_read_search", sys.executable, "-m", "l2sync.cli"]
