//! Steal time: the time in which the host of a virtual machine runs other guests. Every request waits meanwhile, so
//! tail latencies then describe the host, and not the database.

use std::fs;

/// A smaller share of the CPU time is not reported.
const NOTABLE_PERCENT: u64 = 2;

/// The ticks of all CPUs since the machine has started.
#[derive(Clone, Copy)]
pub struct CpuTicks {
    all: u64,
    stolen: u64,
}

impl CpuTicks {
    pub fn now() -> Option<CpuTicks> {
        CpuTicks::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// A sentence for the page, if much time was stolen since `before`.
    pub fn note_since(self, before: CpuTicks) -> Option<String> {
        let stolen = self.stolen.checked_sub(before.stolen)?;
        let percent = (stolen * 100).checked_div(self.all.checked_sub(before.all)?)?;
        (percent >= NOTABLE_PERCENT).then(|| {
            format!("During this scenario, the VM's host took {percent} % of the CPU time (steal), which adds latency.")
        })
    }

    /// Steal is the eighth number. The guest times after it are already counted in user and nice.
    fn parse(stat: &str) -> Option<CpuTicks> {
        let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).map_while(|word| word.parse().ok()).collect();
        Some(CpuTicks { all: ticks.iter().sum(), stolen: *ticks.get(7)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_notable_share_of_steal_time_is_reported() {
        let before = CpuTicks::parse("cpu  100 0 0 0 0 0 0 500 0 0\ncpu0 1").unwrap();
        let note = |stat| CpuTicks::parse(stat).unwrap().note_since(before);
        assert!(note("cpu  150 0 0 40 0 0 0 510 50 0").unwrap().contains(" 10 % "));
        assert_eq!(note("cpu  199 0 0 0 0 0 0 501 0 0"), None);
        assert_eq!(before.note_since(before), None);
    }
}
