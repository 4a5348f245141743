//! The findings of `starling doctor`.

use starling_admin::doctor::{DoctorReport, Finding, Verdict};

use crate::output::{Page, Report, Tone};

impl Report for DoctorReport {
    fn show(&self, page: &mut Page) {
        for Finding { check, verdict, finding, advice } in &self.findings {
            let tone = match verdict {
                Verdict::Ok => Tone::Good,
                Verdict::Warning => Tone::Warn,
                Verdict::Failed => Tone::Bad,
            };
            page.labelled(&format!("{}:", verdict.word()), tone, format!("{check}: {finding}"));
            if let Some(advice) = advice {
                page.next(advice);
            }
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn report() -> DoctorReport {
        let finding = |check, verdict, finding: &str, advice: Option<&str>| Finding {
            check,
            verdict,
            finding: finding.to_owned(),
            advice: advice.map(str::to_owned),
        };
        let findings = vec![
            finding("state", Verdict::Failed, "n2 is stopping", Some("start it again when it has stopped")),
            finding("clocks", Verdict::Warning, "the clock of n3 is 2.00 s ahead", Some("synchronise it")),
            finding("disks", Verdict::Ok, "every disk has free space", None),
        ];
        DoctorReport { healthy: false, findings }
    }

    #[test]
    fn each_finding_is_followed_by_its_advice() {
        let expected = "\
wrong: state: n2 is stopping
next: start it again when it has stopped
warning: clocks: the clock of n3 is 2.00 s ahead
next: synchronise it
ok: disks: every disk has free space
";
        assert_eq!(report().text(), expected);
    }
}
