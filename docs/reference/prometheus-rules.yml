# Alerting rules for one datacenter. List this file under rule_files in prometheus.yml.
groups:
  - name: muster
    rules:
      - alert: MusterNoLeader
        expr: sum(consul_server_isLeader) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "There is no leader."
      - alert: MusterServerUnhealthy
        expr: consul_autopilot_healthy == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A server is down or behind."
      - alert: MusterNoFailureTolerance
        expr: consul_autopilot_failure_tolerance == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The next server that fails stops all writes."
      - alert: MusterFrequentElections
        expr: increase(consul_raft_state_leader[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "Leader elections are frequent. Check the servers' disks and network."
      - alert: MusterSlowDisk
        expr: consul_raft_wal_sync{quantile="0.99"} > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow, and so is every write."
      - alert: MusterStateNearLimit
        expr: consul_state_near_limit == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The state takes 70 % of its memory budget."
      - alert: MusterIntegrityIncident
        expr: consul_integrity_unresolved > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged data or another incident. Run muster doctor."
      - alert: MusterBackupStopped
        expr: consul_backup_age > 600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup of {{ $labels.instance }} has no recent recovery point."
      - alert: MusterBackupDamaged
        expr: consul_backup_damaged > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has damaged backup files. Run muster backup verify."
      - alert: MusterBackupGap
        expr: delta(consul_backup_gaps[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.instance }} has a new gap. Run muster backup verify."
      - alert: MusterBackupShortened
        expr: consul_backup_shortened == 1
        labels: {severity: warning}
        annotations:
          summary: "backup.retain_bytes makes the backup of {{ $labels.instance }} shorter than backup.retain."
      - alert: MusterBackupUnshipped
        expr: increase(consul_backup_failures{task="shipping"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "backup.ship_command keeps failing on {{ $labels.instance }}."
      - alert: MusterAuditLinesDropped
        expr: increase(consul_agent_log_dropped{output="audit"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.instance }} has dropped lines."
      - alert: MusterSyncRefused
        expr: consul_agent_sync_refused > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Registrations of {{ $labels.instance }} do not reach the catalog, usually because a token is missing."
      - alert: MusterReloadFailed
        expr: increase(consul_agent_reloads_failed[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A reload has failed on {{ $labels.instance }}. The previous configuration is still active."
      - alert: MusterCertificateExpiring
        expr: consul_agent_tls_cert_file_expiry < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate file of {{ $labels.instance }} expires within two weeks."
      - alert: MusterRenewalOverdue
        expr: consul_agent_tls_cert_renewal_overdue > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to renew its certificate from the built-in CA."
