//! Numbers are exact, and their sort keys keep their order.

use bigdecimal::BigDecimal;
use proptest::prelude::*;
use starling_dynamodb::value::{Number, Value};

fn number(text: &str) -> Number {
    text.parse().expect("a valid number")
}

fn decimal(text: &str) -> BigDecimal {
    text.parse().expect("a valid decimal")
}

/// Short numbers often share a magnitude or a prefix, and long numbers reach the limits.
fn texts() -> impl Strategy<Value = String> {
    let most = 10_i128.pow(38) - 1;
    prop_oneof![(-120_i128..120, -2..2_i32), (-most..most, -130..89_i32)]
        .prop_map(|(digits, exponent)| format!("{digits}e{exponent}"))
}

#[test]
fn numbers_keep_their_printed_form_sort_key_and_size() {
    for (text, printed, key, size) in [
        ("-0.0e9", "0", "O", 1),
        ("+001.", "1", "P1301", 2),
        ("1.50", "1.5", "P13015", 3),
        ("15E+2", "1500", "P13315", 2),
        (".0012", "0.0012", "P12712", 2),
        ("-123", "-123", "N867876~", 4),
    ] {
        assert_eq!(number(text).to_string(), printed);
        assert_eq!(number(text).sort_key(), key.as_bytes(), "{text}");
        assert_eq!(Value::Number(number(text)).size(), size, "{text}");
    }
}

#[test]
fn malformed_and_out_of_range_numbers_are_refused() {
    let malformed = ["", ".", "-", "e1", "1e", " 1", "1 ", "--1", "1.2.3", "1_0", "NaN", "Infinity", "１"];
    for text in malformed.into_iter().chain(["1e126", "0.9e-130", "1e2147483647", "1e99999999999999999999"]) {
        assert!(text.parse::<Number>().is_err(), "{text}");
    }
    assert!("1".repeat(39).parse::<Number>().is_err());
    assert!(number("9e125").checked_add(&number("1e125")).is_err());
    assert!(number("1.1e-130").checked_sub(&number("1e-130")).is_err());
}

proptest! {
    #[test]
    fn numbers_and_their_sort_keys_have_the_order_of_decimals(left in texts(), right in texts()) {
        let order = decimal(&left).cmp(&decimal(&right));
        prop_assert_eq!(number(&left).cmp(&number(&right)), order);
        prop_assert_eq!(number(&left).sort_key().cmp(&number(&right).sort_key()), order);
    }

    #[test]
    fn printing_and_sort_keys_lose_nothing(text in texts()) {
        prop_assert_eq!(decimal(&number(&text).to_string()), decimal(&text));
        prop_assert_eq!(Number::from_sort_key(&number(&text).sort_key()), Some(number(&text)));
    }

    #[test]
    fn a_sum_is_exact_or_refused(left in texts(), right in texts()) {
        let exact = decimal(&left) + decimal(&right);
        match number(&left).checked_add(&number(&right)) {
            Ok(sum) => {
                prop_assert_eq!(decimal(&sum.to_string()), exact);
                prop_assert_eq!(sum.checked_sub(&number(&right)), Ok(number(&left)));
            }
            Err(_) => prop_assert!(exact.normalized().digits() > 38 || exact.abs() >= decimal("1e126")),
        }
    }
}
