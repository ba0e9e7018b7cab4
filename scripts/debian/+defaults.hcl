# The agent reads every .hcl and .json file of this directory, in the order of their names.
# Any other file overrides this one, so put your settings into files of your own.
# `muster validate /etc/muster.d` checks them.

data_dir = "/var/lib/muster"

# The servers, which every agent joins.
# retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]

# On the servers.
# server           = true
# bootstrap_expect = 3

# Where the machine has more than one private address.
# bind_addr = "10.0.0.1"
