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
        let expected = (!bound.ends_with("+00:00")).then_some(Mistake::UnencodedTime);
        assert_eq!(mistake(&[made], to(bound)), expected, "{bound}");
        assert_eq!(mistake(&["g/open#2026-03-10T10:00:00Z"], to(bound)), None, "{bound}");
    }
    for bound in ["open#2026-03-10T10:00", "open#2026-03-10T10:00:01Z", "open#2026-03-10T10:00:00.000000Z"] {
        assert_eq!(mistake(&[made], to(bound)), None, "{bound}");
    }
    let within = |parts: &str| keys_of("g", "").within_parts(&parts.parse().unwrap()).unwrap();
    assert_eq!(mistake(&[made], within(r#"["open","2026-03"]"#)), Some(Mistake::StartOfTime));
    assert_eq!(mistake(&[made, "g/open#2026-03"], within(r#"["open","2026-03"]"#)), None);
}

fn typed(group: &'static str, to: &'static str) -> GroupRange {
    GroupRange { to: Some(to.into()), ..keys_of(group, "") }.of_typed_parts().unwrap()
}

fn made(parts: &str) -> String {
    parts.parse::<crate::key_parts::Parts>().unwrap().key()
}

#[test]
fn a_whole_key_is_refused_in_each_of_its_spellings() {
    for (key, range) in [
        (r#"["Globex Inc",5]"#, GroupRange { to: Some("Globex Inc/5".into()), ..keys_of("Globex%20Inc", "") }),
        (r#"["Globex Inc",5]"#, typed("Globex Inc", "Globex%20Inc/00000000000000000005")),
        (r#"["Globex Inc",5]"#, typed("Globex Inc", "Globex Inc/5")),
        (r#"["AC/DC",5]"#, typed("AC/DC", "AC/DC/5")),
        ("[42,5]", typed("42", "42/5")),
    ] {
        assert_eq!(mistake(&[&made(key)], range), Some(Mistake::WholeKey), "{key}");
    }
    for (key, group, bound) in [
        (r#"["acme",1]"#, "acme", r#"["acme",5]"#),
        (r#"["acme",1]"#, "acme", "acme"),
        (r#"["AC/DC","open",1]"#, "AC/DC", r#"["AC/DC","open"]"#),
        ("[42,1]", "42", "[42,5]"),
    ] {
        assert!(matches!(mistake(&[&made(key)], typed(group, bound)), Some(Mistake::WholeKeyAsParts(_))), "{bound}");
    }
}

#[test]
fn a_bound_that_begins_with_the_value_of_its_group_by_chance_is_kept() {
    assert_eq!(mistake(&[&made("[7,1]")], typed("7", "7")), None);
    assert_eq!(mistake(&[&made(r#"["ann","bob",1]"#)], typed("ann", r#"["ann",5]"#)), None);
    assert_eq!(mistake(&["ORG/META"], keys_of("ORG", "ORG#")), None);
}

#[test]
fn a_number_as_text_is_refused_in_any_part_and_with_leading_zeros() {
    let october = made(r#"["g",2026,10]"#);
    assert_eq!(mistake(&[&october], typed("g", r#"[2026,"10"]"#)), Some(Mistake::UnencodedInteger));
    assert_eq!(mistake(&[&october], typed("g", r#"[2026,"11"]"#)), None);
    assert_eq!(mistake(&[&made(r#"["g",2026,"10"]"#)], typed("g", r#"[2026,"10"]"#)), None);
    assert_eq!(mistake(&[&made(r#"["g",9]"#)], typed("g", "05")), Some(Mistake::UnencodedInteger));
    assert_eq!(mistake(&["g/04", "g/09"], to("05")), None);
    assert_eq!(encoded_prefix(b"42/").unwrap(), made("[42]") + "/");
}

#[test]
fn parts_that_are_joined_into_one_text_are_refused() {
    let key = made(r#"["g","open",9]"#);
    for bound in ["open,9", "open, 9", "open/9"] {
        assert_eq!(mistake(&[&key], typed("g", bound)), Some(Mistake::JoinedParts), "{bound}");
    }
    assert_eq!(mistake(&[&key, &made(r#"["g","open,shut",9]"#)], typed("g", "open,9")), None);
}

#[test]
fn a_bound_beside_a_prefix_of_parts_must_repeat_that_prefix() {
    let range = |from: &'static str| GroupRange { from: from.into(), ..keys_of("g", "open") }.of_typed_parts();
    assert_eq!(range("9"), Err(crate::key_parts::InvalidParts::BoundOutsidePrefix));
    assert!(range(r#"["open",9]"#).is_ok() && range("").is_ok());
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
