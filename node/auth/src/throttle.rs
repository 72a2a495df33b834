//! Slows down those who guess passwords, without locking a user out from elsewhere.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// So many failures in a row may be typing mistakes.
const FREE_FAILURES: u32 = 3;
const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(4);
/// An attempt that would have to wait longer is refused.
const MAX_WAIT: Duration = Duration::from_secs(8);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
const MAX_ENTRIES: usize = 65_536;

/// The id of a role, or none for all else that a client may claim to be, and the client's address.
type Key = (Option<u64>, Option<IpAddr>);

#[derive(Default)]
pub struct Throttle(Mutex<HashMap<Key, Failures>>);

struct Failures {
    count: u32,
    /// No further outcome is told before.
    next_turn: Instant,
}

#[derive(PartialEq, Eq, Debug)]
pub struct Verdict {
    /// How long the outcome has to be kept back. None if it may not be told at all.
    pub wait: Option<Duration>,
    /// The failures in a row, with this one.
    pub failures: u32,
}

impl Throttle {
    /// Takes an attempt whose outcome is known. A right password waits as long as a wrong one, or its speed would show it.
    pub fn judge(&self, role: Option<u64>, address: Option<IpAddr>, is_right: bool, now: Instant) -> Verdict {
        let (mut all, key) = (self.0.lock(), (role, address.map(network)));
        let known = all.remove(&key).filter(|known| now < known.next_turn + FORGOTTEN_AFTER);
        let Failures { mut count, mut next_turn } = known.unwrap_or(Failures { count: 0, next_turn: now });
        let wait = Some(next_turn.saturating_duration_since(now)).filter(|wait| *wait <= MAX_WAIT);
        // Until its turn, other attempts must not notice a success either.
        if is_right && wait == Some(Duration::ZERO) {
            return Verdict { wait, failures: 0 };
        }
        count = count.saturating_add(1);
        if wait.is_some() {
            let doublings = count.checked_sub(FREE_FAILURES);
            next_turn = next_turn.max(now)
                + doublings.map_or(Duration::ZERO, |it| MAX_DELAY.min(FIRST_DELAY * (1 << it.min(8))));
        }
        if all.len() >= MAX_ENTRIES {
            let mut kept = 0..MAX_ENTRIES / 2;
            all.retain(|_, other| other.next_turn > now && kept.next().is_some());
        }
        all.insert(key, Failures { count, next_turn });
        Verdict { wait, failures: count }
    }

    pub fn holds_back(&self, role: Option<u64>, address: Option<IpAddr>) -> bool {
        self.0.lock().get(&(role, address.map(network))).is_some_and(|known| known.next_turn > Instant::now())
    }

    /// After a right password has waited.
    pub fn forgive(&self, role: Option<u64>, address: Option<IpAddr>) {
        self.0.lock().remove(&(role, address.map(network)));
    }
}

/// One host usually has all addresses of an IPv6 /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_at_once_learn_only_a_few_outcomes_and_hold_up_nobody_else() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        let wait =
            |role, address: &str, is_right, now| throttle.judge(Some(role), address.parse().ok(), is_right, now).wait;
        let told = Vec::from_iter((0..1_000).filter_map(|host| wait(1, &format!("fd00::{host}"), false, now)));
        assert_eq!(told, [0, 0, 0, 250, 750, 1_750, 3_750, 7_750].map(Duration::from_millis));
        assert_eq!(wait(1, "fd00::1", true, now), None);
        for (role, address, later) in [(2, "fd00::1", 0), (1, "10.0.0.1", 0), (1, "fd00::1", 12)] {
            assert_eq!(wait(role, address, true, now + Duration::from_secs(later)), Some(Duration::ZERO));
        }
    }
}
