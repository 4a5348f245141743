//! A sliding window that accepts each counter once, like that of IPsec.

/// A counter this far below the highest is refused. A sender uses one counter for all peers and sends about 50
/// datagrams per second, so the window tolerates about 20 s of reordering.
const WIDTH: u64 = 1024;

#[derive(Debug, Default)]
pub(super) struct ReplayWindow {
    /// Lower counters are refused. The floor is at most [`WIDTH`] below the highest counter that was seen.
    floor: u64,
    /// One bit for each counter from the floor on, at the counter modulo the width.
    seen: [u64; WIDTH as usize / 64],
}

impl ReplayWindow {
    pub fn is_new(&self, counter: u64) -> bool {
        let (word, bit) = position(counter);
        counter.checked_sub(self.floor).is_some_and(|above| above >= WIDTH || self.seen[word] & bit == 0)
    }

    /// Marks `counter` as seen. The caller has checked that it is new.
    pub fn insert(&mut self, counter: u64) {
        self.raise_floor(counter.saturating_sub(WIDTH - 1));
        let (word, bit) = position(counter);
        self.seen[word] |= bit;
    }

    pub fn raise_floor(&mut self, floor: u64) {
        for (word, bit) in (self.floor..floor).take(WIDTH as usize).map(position) {
            self.seen[word] &= !bit;
        }
        self.floor = self.floor.max(floor);
    }
}

fn position(counter: u64) -> (usize, u64) {
    ((counter % WIDTH / 64) as usize, 1 << (counter % 64))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_counter_is_new_unless_it_was_seen_or_is_below_the_floor(
            steps in prop::collection::vec((prop_oneof![-3..4i64, -1100..1100i64, Just(1024), Just(-1024)], 0..20u8), 0..200),
        ) {
            let (mut window, mut seen, mut floor, mut counter) = (ReplayWindow::default(), BTreeSet::new(), 0, 0u64);
            for (step, choice) in steps {
                counter = counter.saturating_add_signed(step);
                if choice == 0 {
                    window.raise_floor(counter);
                    floor = floor.max(counter);
                }
                let is_new = counter >= floor && seen.insert(counter);
                prop_assert_eq!(window.is_new(counter), is_new);
                if is_new {
                    window.insert(counter);
                    floor = floor.max(counter.saturating_sub(WIDTH - 1));
                }
            }
        }
    }
}
