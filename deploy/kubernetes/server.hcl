server           = true
bootstrap_expect = 3
data_dir         = "/data"

# The headless Service of the servers. It also lists those that are not ready.
retry_join     = ["muster-server"]
retry_interval = "2s"

# A pod that is gone comes back with its volume, so it stays a voter.
autopilot {
  min_quorum = 3
}

ui_config {
  enabled = true
}
