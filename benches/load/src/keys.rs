//! Which key an operation uses.
//!
//! Keys are numbers. Client `i` of `n` writes the keys `i`, `i + n`, `i + 2n` and so on, so concurrent clients never write the
//! same key. Every client reads all keys. An insert creates the next key of its client. Other clients read it once it is
//! acknowledged, so they never read a key that does not exist.

use std::sync::atomic::{AtomicU64, Ordering};

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand_distr::Zipf;

/// The Zipf exponent that YCSB uses.
const EXPONENT: f64 = 0.99;

/// How popular each key is.
///
/// Each client writes only its own keys, so the writes to a popular key are spread over its neighbouring keys, one for
/// each client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Distribution {
    /// All initial keys are equally popular. Keys that are inserted during the run are never chosen.
    Uniform,
    /// A few keys are very popular. They are scattered over the initial keys; inserted keys are never chosen.
    Zipfian,
    /// The keys that were inserted last are the most popular.
    Latest,
}

/// The keys that exist, shared by all clients.
pub struct KeySpace {
    distribution: Distribution,
    /// The number of keys before the run.
    initial: u64,
    popularity: Zipf<f64>,
    scatter_step: u64,
    /// The newest key of each client. All of its older keys exist, too.
    newest: Vec<AtomicU64>,
    last_inserted: AtomicU64,
}

impl KeySpace {
    /// `initial` must be at least `clients`, so that each client has a key.
    pub fn new(distribution: Distribution, initial: u64, clients: u64) -> KeySpace {
        let last = initial - 1;
        KeySpace {
            distribution,
            initial,
            popularity: Zipf::new(initial as f64, EXPONENT).expect("there is a key, and the exponent is positive"),
            scatter_step: scatter_step(initial),
            newest: (0..clients).map(|client| AtomicU64::new(last - (last - client) % clients)).collect(),
            last_inserted: AtomicU64::new(last),
        }
    }

    pub fn to_read(&self, rng: &mut SmallRng) -> u64 {
        match self.distribution {
            Distribution::Uniform => rng.random_range(0..self.initial),
            Distribution::Zipfian => self.scatter(self.rank(rng)),
            Distribution::Latest => self.by_age(self.rank(rng)),
        }
    }

    /// Chooses a key by the distribution, and takes this client's own key next to it.
    pub fn to_write(&self, client: u64, rng: &mut SmallRng) -> u64 {
        let popular = self.to_read(rng);
        (popular - popular % self.clients() + client).min(self.newest_of(client))
    }

    /// The next new key of this client. It stays the same until the insert is [acknowledged](Self::acknowledge).
    pub fn to_insert(&self, client: u64) -> u64 {
        self.newest_of(client) + self.clients()
    }

    pub fn acknowledge(&self, inserted: u64) {
        self.newest[(inserted % self.clients()) as usize].store(inserted, Ordering::Relaxed);
        self.last_inserted.store(inserted, Ordering::Relaxed);
    }

    fn clients(&self) -> u64 {
        self.newest.len() as u64
    }

    fn newest_of(&self, client: u64) -> u64 {
        self.newest[client as usize].load(Ordering::Relaxed)
    }

    /// Draws a popularity rank. Rank 0 is the most popular.
    fn rank(&self, rng: &mut SmallRng) -> u64 {
        let from_one: f64 = rng.sample(self.popularity);
        // Clamp the rank, because rounding could push it past the last key.
        (from_one as u64 - 1).min(self.initial - 1)
    }

    /// Maps each rank to a distinct key. YCSB hashes the rank instead, so some of its keys get several ranks and others
    /// none.
    fn scatter(&self, rank: u64) -> u64 {
        (u128::from(rank) * u128::from(self.scatter_step) % u128::from(self.initial)) as u64
    }

    /// The key with this rank, from newest to oldest: first the key inserted last, then the newest keys of the other
    /// clients, then the second newest key of each client, and so on.
    fn by_age(&self, rank: u64) -> u64 {
        let clients = self.clients();
        let client = (self.last_inserted.load(Ordering::Relaxed) % clients + clients - rank % clients) % clients;
        // At the last ranks, some clients have no key left. Key 0 takes their place.
        self.newest_of(client).saturating_sub(rank / clients * clients)
    }
}

/// A step length that visits every key exactly once. It is near `keys` divided by the golden ratio, which spreads any
/// run of consecutive steps evenly.
fn scatter_step(keys: u64) -> u64 {
    let golden = (keys as f64 * 0.618) as u64;
    (golden.max(1)..=keys + 1)
        .find(|step| greatest_common_divisor(*step, keys) == 1)
        .expect("`keys + 1` has no common divisor with `keys`")
}

fn greatest_common_divisor(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use rand::SeedableRng as _;

    use super::*;

    const SAMPLES: u32 = 100_000;

    /// The most popular key, and its share of the reads.
    fn most_popular(keys: &KeySpace) -> (u64, f64) {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut reads = BTreeMap::<u64, u32>::new();
        for _ in 0..SAMPLES {
            *reads.entry(keys.to_read(&mut rng)).or_default() += 1;
        }
        let (key, count) = reads.into_iter().max_by_key(|(_, count)| *count).unwrap();
        (key, f64::from(count) / f64::from(SAMPLES))
    }

    /// The share of the most popular key, according to Zipf's law.
    fn share_of_the_first(keys: u32) -> f64 {
        1.0 / (1..=keys).map(|rank| f64::from(rank).powf(-EXPONENT)).sum::<f64>()
    }

    #[test]
    fn the_most_popular_key_has_the_share_that_zipfs_law_gives_it() {
        let (_, share) = most_popular(&KeySpace::new(Distribution::Zipfian, 1_000, 4));
        assert!((share - share_of_the_first(1_000)).abs() < 0.005, "{share}");
    }

    #[test]
    fn a_uniform_distribution_has_no_popular_key() {
        let (_, share) = most_popular(&KeySpace::new(Distribution::Uniform, 1_000, 4));
        assert!(share < 0.002, "{share}");
    }

    #[test]
    fn the_last_acknowledged_insert_is_the_most_popular_key() {
        let keys = KeySpace::new(Distribution::Latest, 1_000, 4);
        assert_eq!(most_popular(&keys).0, 999);
        let inserted = keys.to_insert(2);
        assert_eq!((inserted, most_popular(&keys).0), (1_002, 999));
        keys.acknowledge(inserted);
        let (key, share) = most_popular(&keys);
        assert_eq!(key, inserted);
        assert!((share - share_of_the_first(1_000)).abs() < 0.005, "{share}");
    }

    #[test]
    fn every_rank_has_a_key_of_its_own() {
        for count in [1, 2, 3, 10, 997, 1_000, 1_024] {
            let keys = KeySpace::new(Distribution::Zipfian, count, 1);
            let scattered: BTreeSet<u64> = (0..count).map(|rank| keys.scatter(rank)).collect();
            assert!(scattered.into_iter().eq(0..count), "{count} keys");
        }
    }

    #[test]
    fn a_client_writes_all_of_its_own_keys_and_no_others() {
        let mut rng = SmallRng::seed_from_u64(1);
        for distribution in [Distribution::Uniform, Distribution::Zipfian, Distribution::Latest] {
            let keys = KeySpace::new(distribution, 10, 4);
            let mut written = |client| (0..10_000).map(|_| keys.to_write(client, &mut rng)).collect::<BTreeSet<u64>>();
            assert_eq!(written(1), BTreeSet::from([1, 5, 9]), "{distribution:?}");
            assert_eq!(written(3), BTreeSet::from([3, 7]), "{distribution:?}");
        }
    }
}
