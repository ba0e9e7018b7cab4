//! A node's clocks: a monotonic clock that drifts and stops during suspend, a boot clock that keeps running then, and a
//! wall clock that can step.

/// 2026-01-01T00:00:00Z, when every run begins.
const EPOCH_NANOS: u64 = 1_767_225_600_000_000_000;

/// A node's clocks, as functions of virtual time. All times in nanoseconds.
#[derive(Debug, Clone)]
pub struct NodeClock {
    /// Virtual time of the last change of rate, and the monotonic reading then.
    since: u64,
    reading: u64,
    /// Parts per million by which the node's clocks run fast (negative: slow).
    drift_ppm: i64,
    /// Difference of the wall clock from an undisturbed one.
    wall_step: i64,
    /// Since when the wall clock alone runs fast, and by how many parts per million.
    wall_rate: (u64, i64),
    /// Virtual time since when the host is suspended, if it is.
    suspended: Option<u64>,
    /// Total time of earlier suspensions.
    slept: u64,
}

impl NodeClock {
    /// A clock that shows `reading` at virtual time `now`.
    pub fn new(now: u64, reading: u64) -> NodeClock {
        NodeClock {
            since: now,
            reading,
            drift_ppm: 0,
            wall_step: 0,
            wall_rate: (now, 0),
            suspended: None,
            slept: 0,
        }
    }

    /// The monotonic reading at virtual time `now`.
    pub fn monotonic(&self, now: u64) -> u64 {
        let passed = u128::from(
            self.suspended
                .map_or(now, |since| since.min(now))
                .saturating_sub(self.since),
        );
        // Most clocks do not drift, and dividing 128 bits is slow.
        self.reading
            + if self.rate() == 1_000_000 {
                passed
            } else {
                passed * self.rate() / 1_000_000
            } as u64
    }

    /// The boot clock at virtual time `now`: the monotonic clock plus the time spent suspended.
    pub fn boot_time(&self, now: u64) -> u64 {
        self.monotonic(now) + self.slept + self.nap(now)
    }

    /// The length of the current suspension.
    fn nap(&self, now: u64) -> u64 {
        self.suspended.map_or(0, |since| now.saturating_sub(since))
    }

    /// The host is suspended: its monotonic clock stops until [`wake`](NodeClock::wake).
    pub fn suspend(&mut self, now: u64) {
        self.suspended.get_or_insert(now);
    }

    /// Resumes after a suspension.
    pub fn wake(&mut self, now: u64) {
        let wall = self.wall(now);
        self.reading = self.monotonic(now);
        self.slept += self.nap(now);
        (self.since, self.suspended) = (now, None);
        self.wall_step += wall.wrapping_sub(self.wall(now)) as i64;
    }

    /// Resumes after a suspension that the boot clock has not counted.
    pub fn wake_unaware(&mut self, now: u64) {
        let slept = self.slept;
        self.wake(now);
        self.slept = slept;
    }

    /// Virtual time at which the monotonic clock first shows `reading`; never before `now`.
    pub fn world_time_of(&self, reading: u64, now: u64) -> u64 {
        let wait = u128::from(reading.saturating_sub(self.reading));
        let wait = (wait * 1_000_000).div_ceil(self.rate());
        u64::try_from(u128::from(self.since) + wait)
            .unwrap_or(u64::MAX)
            .max(now)
    }

    /// The wall clock at virtual time `now`: it drifts with the monotonic one and keeps its steps.
    pub fn wall(&self, now: u64) -> u64 {
        let drifted = self
            .monotonic(now)
            .wrapping_sub(self.reading)
            .wrapping_add(self.since);
        let gained =
            (now.saturating_sub(self.wall_rate.0) / 1_000) as i64 * self.wall_rate.1 / 1_000;
        EPOCH_NANOS
            .saturating_add(drifted + self.nap(now))
            .saturating_add_signed(self.wall_step + gained)
    }

    /// The wall clock alone runs fast by `ppm` from `now` on.
    pub fn set_wall_rate(&mut self, now: u64, ppm: i64) {
        let wall = self.wall(now);
        self.wall_rate = (now, ppm);
        self.wall_step += wall.wrapping_sub(self.wall(now)) as i64;
    }

    /// Runs at another rate from `now` on. The monotonic clock goes on from its reading.
    pub fn set_drift(&mut self, now: u64, drift_ppm: i64) {
        assert!(
            drift_ppm.abs() < 1_000_000,
            "a clock that stands still or runs backwards is not a drift"
        );
        let wall = self.wall(now);
        self.reading = self.monotonic(now);
        self.since = now;
        self.drift_ppm = drift_ppm;
        self.wall_step += wall.wrapping_sub(self.wall(now)) as i64;
    }

    /// Sets the wall clock forward or back.
    pub fn step_wall(&mut self, nanos: i64) {
        self.wall_step += nanos;
    }

    /// After a power loss the monotonic clock restarts, and the wall clock continues.
    pub fn reboot(&mut self, now: u64) {
        let wall = self.wall(now);
        self.reading = 1_000_000_000;
        (self.since, self.suspended, self.slept) = (now, None, 0);
        self.wall_step += wall.wrapping_sub(self.wall(now)) as i64;
    }

    fn rate(&self) -> u128 {
        (1_000_000 + self.drift_ppm) as u128
    }
}

#[cfg(test)]
mod tests {
    use super::NodeClock;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn ten_seconds_on_a_clock_one_percent_fast_take_nine_point_nine() {
        let mut clock = NodeClock::new(0, 0);
        clock.set_drift(0, 10_000);
        assert_eq!(clock.world_time_of(10 * SECOND, 0), 9_900_990_100);
        assert!(clock.monotonic(9_900_990_100) >= 10 * SECOND);
        assert!(clock.monotonic(9_900_990_098) < 10 * SECOND);
    }

    #[test]
    fn a_change_of_rate_or_a_wall_step_never_moves_the_monotonic_clock() {
        let mut clock = NodeClock::new(0, 5 * SECOND);
        clock.set_drift(3 * SECOND, -50_000);
        assert_eq!(clock.monotonic(3 * SECOND), 8 * SECOND);
        let wall = clock.wall(4 * SECOND);
        clock.step_wall(-(3600 * SECOND as i64));
        assert_eq!(clock.wall(4 * SECOND), wall - 3600 * SECOND);
        assert_eq!(clock.monotonic(4 * SECOND), 8 * SECOND + 950_000_000);
        clock.set_drift(4 * SECOND, 0);
        assert_eq!(clock.wall(4 * SECOND), wall - 3600 * SECOND);
    }

    #[test]
    fn a_suspended_hosts_monotonic_clock_stands_still_and_the_others_go_on() {
        let mut clock = NodeClock::new(0, 5 * SECOND);
        clock.set_drift(0, 10_000);
        let wall = clock.wall(10 * SECOND);
        clock.suspend(10 * SECOND);
        let slept_in = clock.monotonic(10 * SECOND);
        for now in [12 * SECOND, 70 * SECOND] {
            let passed = now - 10 * SECOND;
            assert_eq!(
                (clock.monotonic(now), clock.boot_time(now), clock.wall(now)),
                (slept_in, slept_in + passed, wall + passed)
            );
        }
        clock.wake(70 * SECOND);
        let passed = clock.monotonic(80 * SECOND) - slept_in;
        assert_eq!(passed, 10 * SECOND + SECOND / 10);
        assert_eq!(
            clock.boot_time(80 * SECOND),
            slept_in + 60 * SECOND + passed
        );
        assert_eq!(clock.wall(80 * SECOND), wall + 60 * SECOND + passed);
        assert!(
            clock.world_time_of(slept_in + SECOND, 70 * SECOND) > 70 * SECOND,
            "who slept sleeps on"
        );
    }

    #[test]
    fn a_reboot_starts_the_monotonic_clock_again_and_keeps_the_wall_clock() {
        let mut clock = NodeClock::new(0, 50 * SECOND);
        let wall = clock.wall(9 * SECOND);
        clock.reboot(9 * SECOND);
        assert_eq!(clock.monotonic(9 * SECOND), SECOND);
        assert_eq!(clock.wall(9 * SECOND), wall);
    }
}
