# Prometheus alerts for dmutex. docs/operating/METRICS.md explains how to load them.
#
# The labels cluster, namespace and job together identify a cluster, and the first two may be absent.
# The name of the scrape job must contain "dmutex".
#
# The delays of the alerts outlast the startup wait at the default lease TTL. With a "ttl" above 25s,
# add the difference to each delay.
#
# To be alerted when a lock has no holder, name it in a rule file of your own, which an upgrade does
# not replace. Repeat the rule for each lock:
#
#   groups:
#     - name: dmutex-locks
#       rules:
#         - record: dmutex:required_lock
#           expr: up{job="dmutex"}
#           labels: {lock: billing}
groups:
  - name: dmutex
    rules:
      # The nodes with a quorum, or all nodes if none has one. A partitioned node would report that
      # all others are down.
      - record: dmutex:connected
        expr: |
          dmutex_quorum_up
          == on (cluster, namespace, job) group_left ()
          max by (cluster, namespace, job) (dmutex_quorum_up)

      # The nodes whose view of their cluster counts: the connected members, or else the connected
      # clients. The view of a resting client can be 48 seconds old.
      - record: dmutex:observer
        expr: |
          dmutex:connected and on (cluster, namespace, job, instance) dmutex_member_self
          or on (cluster, namespace, job) dmutex:connected

      # The share of the observers that a member answers.
      - record: dmutex:member_up:ratio
        expr: |
          avg by (cluster, namespace, job, member) (
            dmutex_member_up and on (cluster, namespace, job, instance) dmutex:observer
          )

      - alert: DmutexMemberDown
        expr: |
          dmutex:member_up:ratio <= 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            The member {{ $labels.member }} is down, or cannot grant locks.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexmemberdown

      # Only members that have stayed down count, because a rolling restart always has one member down.
      - alert: DmutexNoSpareMember
        expr: |
          count by (cluster, namespace, job) (ALERTS{alertname="DmutexMemberDown", alertstate="firing"})
          == ceil(count by (cluster, namespace, job) (dmutex:member_up:ratio) / 2) - 1
          and on (cluster, namespace, job) dmutex_quorum_up == 1
        labels: {severity: warning}
        annotations:
          summary: >-
            If one more member fails, no lock can be acquired.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexnosparemember

      - alert: DmutexNoQuorum
        expr: |
          max by (cluster, namespace, job) (dmutex_quorum_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            No lock can be acquired through any node that Prometheus can scrape.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexnoquorum

      # A dead cluster and a firewall look the same, so this alert claims neither.
      - alert: DmutexNoMemberScraped
        expr: |
          max by (cluster, namespace, job) (up{job=~".*dmutex.*"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            No member can be scraped, so it is unknown whether locks work.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexnomemberscraped

      - alert: DmutexValuesNotWritable
        expr: |
          max by (cluster, namespace, job) (dmutex_values_writable) == 0
          and on (cluster, namespace, job) dmutex_quorum_up == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Locks work, but writes of values and the start of jobs can fail.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexvaluesnotwritable

      # The second case keeps the alert active while the job runs again and has not succeeded yet.
      - alert: DmutexJobFailed
        expr: |
          min by (cluster, namespace, job, lock) (
            dmutex_job_ok and on (cluster, namespace, job, instance) dmutex:observer
          ) == 0
          or
          0 * group by (cluster, namespace, job, lock) (
            ALERTS{alertname="DmutexJobFailed"}
            and on (cluster, namespace, job, lock) dmutex_job_info{state=~"running|unconfirmed"}
            unless on (cluster, namespace, job, lock) time() - dmutex_job_last_success_timestamp_seconds < 300
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            The job {{ $labels.lock }} has failed, could not start, or has not run for a whole period.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexjobfailed

      - alert: DmutexJobPaused
        expr: |
          time() - max by (cluster, namespace, job, lock) (
            (dmutex_job_pause_start_timestamp_seconds unless dmutex_job_pause_end_timestamp_seconds)
            and on (cluster, namespace, job, instance) dmutex:observer
          ) > 86400
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            The job {{ $labels.lock }} has been paused for over a day, and its pause has no end.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexjobpaused

      # The observers that name all holders. A client names none, and a member names at most 1,000.
      - record: dmutex:holder_observer
        expr: |
          dmutex:observer
          and dmutex_long_leases <= 1000
          and on (cluster, namespace, job, instance) dmutex_member_self

      - alert: DmutexLockHasNoHolder
        expr: |
          group by (cluster, namespace, job, lock) (dmutex:required_lock)
          and on (cluster, namespace, job) dmutex:holder_observer
          unless on (cluster, namespace, job, lock) (
            dmutex_lock_held_seconds and on (cluster, namespace, job, instance) dmutex:observer
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Nobody holds the lock {{ $labels.lock }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexlockhasnoholder

      - alert: DmutexLockHolderUnknown
        expr: |
          group by (cluster, namespace, job, lock) (dmutex:required_lock)
          and on (cluster, namespace, job) dmutex_quorum_up == 1
          unless on (cluster, namespace, job) dmutex:holder_observer
          unless on (cluster, namespace, job, lock) (
            dmutex_lock_held_seconds and on (cluster, namespace, job, instance) dmutex:observer
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The metrics do not show whether anybody holds the lock {{ $labels.lock }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexlockholderunknown

      # An operator causes the reasons closed and forced.
      - alert: DmutexLeaseLost
        expr: |
          sum by (cluster, namespace, job, instance, reason) (
            increase(dmutex_losses_total{reason!~"closed|forced"}[5m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            A caller of {{ $labels.instance }} has lost its lock ({{ $labels.reason }}).
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexleaselost

      # A certificate that expires together with its CA is left to the next alert.
      - alert: DmutexCertificateExpiresSoon
        expr: |
          (
            dmutex_certificate_expiration_timestamp_seconds < dmutex_ca_expiration_timestamp_seconds
          ) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexcertificateexpiressoon

      - alert: DmutexCAExpiresSoon
        expr: |
          min by (cluster, namespace, job) (dmutex_ca_expiration_timestamp_seconds) - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The CA of the cluster expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexcaexpiressoon

      # An API that uses the node's certificate is left to the previous alerts.
      - alert: DmutexAPICertificateExpiresSoon
        expr: |
          (
            dmutex_api_certificate_expiration_timestamp_seconds
            unless dmutex_api_certificate_expiration_timestamp_seconds
              == dmutex_certificate_expiration_timestamp_seconds
          ) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of the API of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexapicertificateexpiressoon

      - alert: DmutexStateDirectoryFailing
        expr: |
          dmutex_state_dir_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write to its state directory.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexstatedirectoryfailing

      - alert: DmutexMemberNotJoining
        expr: |
          dmutex_role{role="learner"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has not become a voter.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexmembernotjoining

      - alert: DmutexOverloaded
        expr: |
          max by (cluster, namespace, job) (dmutex_warnings{code="overloaded"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Calls arrive faster than the cluster can serve them.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexoverloaded

      # The codes that this alert leaves out have their own alerts, or describe a chosen setup.
      - alert: DmutexStatusWarning
        expr: |
          max by (cluster, namespace, job, code) (
            dmutex_warnings{
              code!~"member_down|no_quorum|no_cluster|unreachable|config_mismatch|writes_fail",
              code!~"certificate_expires|api_certificate_expires|no_directories|overloaded|drained"
            }
            unless (
              dmutex_warnings{code=~"disk_failing|behind|stuck|startup_overdue|addresses_unsaved"}
              and on (cluster, namespace, job) dmutex_state_dir_failing == 1
            )
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The status of the cluster shows the problem {{ $labels.code }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexstatuswarning

      # This alert and the next one leave out the members that DmutexMemberDown reports.
      - alert: DmutexNodeIsolated
        expr: |
          dmutex_quorum_up == 0
          unless dmutex:connected
          unless on (cluster, namespace, job, instance) dmutex_role{role="learner"} == 1
          unless on (cluster, namespace, job, instance) (
            dmutex_member_self and on (cluster, namespace, job, member) dmutex:member_up:ratio <= 0.5
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot acquire locks, although other nodes can.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexnodeisolated

      - alert: DmutexTargetDown
        expr: |
          up{job=~".*dmutex.*"} == 0
          and on (cluster, namespace, job) up == 1
          unless on (cluster, namespace, job, instance) (
            last_over_time(dmutex_member_self[1d])
            and on (cluster, namespace, job, member) dmutex:member_up:ratio <= 0.5
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            Prometheus cannot scrape {{ $labels.instance }}.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutextargetdown

      - alert: DmutexNoTargets
        expr: |
          absent(up{job=~".*dmutex.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Prometheus has no dmutex target, so the other alerts cannot fire.
          runbook_url: https://github.com/treequorum/dmutex/blob/main/docs/operating/ALERTS.md#dmutexnotargets
