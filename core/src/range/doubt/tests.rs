use super::*;

/// Judges a range as a node with these keys does.
fn mistake(keys: &[&str], range: GroupRange) -> Option<Mistake> {
    let bucket = "b".parse::<crate::name::BucketName>().unwrap().with_type(crate::name::BucketType::Ordered);
    let first = |range: &GroupRange| {
        let (_, span) = range.resolve(&bucket).unwrap();
        keys.iter().map(|key| key.as_bytes()).filter(|key| span.from <= *key && *key < span.until).min()
    };
    let is_proven = |doubt: &Doubt| {
        first(&doubt.evidence).is_some_and(|key| doubt.is_shown_by(key))
            && doubt.alibi.as_ref().and_then(first).is_none()
    };
    range.doubts(first(&range)).into_iter().find(is_proven).map(|doubt| doubt.mistake)
}

fn to(bound: &'static str) -> GroupRange {
    GroupRange { to: Some(bound.into()), ..keys_of("g", "") }
}

#[test]
fn a_group_is_refused_only_if_all_its_keys_have_the_other_form() {
    for (written, made) in
        [("Globex Inc", "Globex%20Inc"), ("#a", "%23a"), ("100%", "100%25"), ("7", "00000000000000000007")]
    {
        let (by_hand, by_parts) = (format!("{written}/1"), format!("{made}/1"));
        assert_eq!(mistake(&[&by_parts], keys_of(written, "")), Some(Mistake::UnencodedGroup), "{written}");
        assert_eq!(mistake(&[&by_hand], keys_of(made, "")), Some(Mistake::EncodedGroup), "{written}");
        for group in [written, made] {
            assert_eq!(mistake(&[], keys_of(group, "")), None);
            assert_eq!(mistake(&[&by_hand, &by_parts], keys_of(group, "x")), None);
        }
    }
    assert_eq!(mistake(&["AC/DC/1980"], keys_of("AC%2FDC", "")), None);
    assert_eq!(mistake(&["a%20b/1"], keys_of("a%2520b", "")), None);
}

#[test]
fn a_bound_is_refused_only_if_the_keys_have_another_form() {
    assert_eq!(mistake(&["g/00000000000000000200#a"], to("100")), Some(Mistake::UnencodedInteger));
    assert_eq!(mistake(&["g/00000000000000000009"], keys_of("g", "9")), Some(Mistake::UnencodedInteger));
    assert_eq!(mistake(&["g/New%20York"], keys_of("g", "New Y")), Some(Mistake::UnencodedText));
    assert_eq!(mistake(&["g/Bern", "g/New%20Jersey"], to("New York")), Some(Mistake::UnencodedText));
    assert_eq!(mistake(&["g/1"], to("00000000000000000009")), Some(Mistake::EncodedInteger));
    assert_eq!(mistake(&["g/1"], to("g/1")), Some(Mistake::WholeKey));
    assert_eq!(mistake(&["g/1"], keys_of("g", "g/")), Some(Mistake::WholeKey));
    assert_eq!(mistake(&["g/099", "g/100"], to("100")), None);
    assert_eq!(mistake(&["g/099"], keys_of("g", "1")), None);
    assert_eq!(mistake(&["g/New York", "g/New%20York"], keys_of("g", "New Z")), None);
    assert_eq!(mistake(&["g/1", "g/g/2"], to("g/1")), None);
}

#[test]
fn a_text_bound_among_integers_is_kept_if_its_result_is_right() {
    assert_eq!(mistake(&["g/00000000000000000200"], to("999999")), None);
    assert_eq!(mistake(&["g/05000000000000000000", "g/17000000000000000000"], to("1")), None);
}

#[test]
fn a_time_in_another_form_is_refused_if_it_would_select_other_keys() {
    let made = "g/open#2026-03-10T10:00:00.000000Z#9";
    for bound in [
        "open#2026-03-10T10:00:00Z",
        "open#2026-03-10T10:00Z",
        "open#2026-03-10T10:00:00.000Z",
        "open#2026-03-10T10:00:00+00:00",
        "open#2026-03-10T11:00:00+02:00",
        "open#2026-03-10 23:00",
        "open#2026-03-10%2023:00",
    ] {
        let expected = Some(Mistake::UnencodedTime).filter(|_| !bound.ends_with("+00:00"));
        assert_eq!(mistake(&[made], to(bound)), expected, "{bound}");
        assert_eq!(mistake(&["g/open#2026-03-10T10:00:00Z"], to(bound)), None, "{bound}");
    }
    for bound in ["open#2026-03-10T10:00", "open#2026-03-10T10:00:01Z", "open#2026-03-10T10:00:00.000000Z"] {
        assert_eq!(mistake(&[made], to(bound)), None, "{bound}");
    }
    let within = |parts: &str| keys_of("g", "").within_parts(&parts.parse().unwrap());
    assert_eq!(mistake(&[made], within(r#"["open","2026-03"]"#)), Some(Mistake::StartOfTime));
    assert_eq!(mistake(&[made, "g/open#2026-03"], within(r#"["open","2026-03"]"#)), None);
}

#[test]
fn usual_ranges_need_no_further_reads() {
    for (range, first) in [
        (keys_of("acme", "2026-12"), None),
        (to("00000000000000000009"), Some("g/00000000000000000001")),
        (to("New%20York#x"), None),
        (to("1767225600"), Some("g/1767225599")),
        (to("2026-12-30 10:00"), Some("g/2026-12-30 09:00")),
        (keys_of("Globex Inc", ""), Some("Globex Inc/1")),
    ] {
        assert_eq!(range.doubts(first.map(str::as_bytes)), [], "{range:?}");
    }
}
