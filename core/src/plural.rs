//! Numbers in messages.

/// `63440` as `63,440`.
pub fn count<N: TryInto<u64>>(number: N) -> String {
    let mut digits = number.try_into().unwrap_or(u64::MAX).to_string();
    (1..digits.len()).rev().skip(2).step_by(3).for_each(|at| digits.insert(at, ','));
    digits
}

/// `1 sibling`, `2,000 siblings`.
pub fn plural<N: TryInto<u64>>(number: N, noun: &str) -> String {
    let digits = count(number);
    format!("{digits} {noun}{}", if digits == "1" { "" } else { "s" })
}
