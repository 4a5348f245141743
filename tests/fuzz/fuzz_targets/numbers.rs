//! Fuzzes the parsers of DynamoDB's numbers and items. Whatever is accepted must survive a round trip through its stored form.
#![no_main]

use libfuzzer_sys::fuzz_target;
use starling_dynamodb::value::{Item, Number};

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let mut previous = Number::from_sort_key(bytes).unwrap_or_default();
    for number in text.split(' ').filter_map(|word| word.parse::<Number>().ok()) {
        assert_eq!(number.to_string().parse::<Number>().as_ref(), Ok(&number));
        assert_eq!(Number::from_sort_key(&number.sort_key()).as_ref(), Some(&number));
        assert_eq!(number.sort_key().cmp(&previous.sort_key()), number.cmp(&previous));
        if let Ok(sum) = previous.checked_add(&number) {
            assert_eq!(sum.checked_sub(&number), Ok(previous));
        }
        previous = number;
    }
    let wrapped = format!(r#"{{"a":{{{text}}}}}"#);
    for item in [bytes, wrapped.as_bytes()].into_iter().flat_map(Item::parse) {
        assert_eq!(item.check_limits(), Ok(()));
        assert_eq!(Item::parse(&item.to_json()), Ok(item));
    }
});
