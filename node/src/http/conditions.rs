//! The conditional headers of HTTP (RFC 9110, section 13).

use std::time::SystemTime;

use hyper::HeaderMap;
use hyper::header::{HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use starling_core::strict::{Precondition, Version};

use crate::http::error::HttpError;
use crate::http::headers::{IF_NOT_MODIFIED, VCLOCK, single, utf8};

/// The most tags in one header of a strict write. Together, both headers fit into a [`Precondition`].
const MAX_EXACT_TAGS: usize = 32;

/// The entity tag and the modification time of a key's current values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validators {
    pub tag: String,
    pub modified: SystemTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preconditions {
    pub if_match: Option<Tags>,
    pub if_none_match: Option<Tags>,
    if_unmodified_since: Option<SystemTime>,
    if_modified_since: Option<SystemTime>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tags {
    /// `*`.
    Any,
    /// Entity tags without their quotes. A weak tag keeps its `W/`.
    Listed(Vec<String>),
}

impl Preconditions {
    pub fn of(headers: &HeaderMap) -> Result<Preconditions, HttpError> {
        // Refuse an invalid `If-Unmodified-Since`, because ignoring it would make the write unconditional. An invalid
        // `If-Modified-Since` is ignored, which only causes the body to be sent.
        let invalid =
            |_| HttpError::invalid("If-Unmodified-Since is a date as in Last-Modified: Sun, 06 Nov 1994 08:49:37 GMT");
        let unmodified =
            single(headers, &IF_UNMODIFIED_SINCE)?.map(httpdate::parse_http_date).transpose().map_err(invalid)?;
        let modified =
            headers.get(IF_MODIFIED_SINCE).and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        Ok(Preconditions {
            if_match: Tags::of(headers, &IF_MATCH)?,
            if_none_match: Tags::of(headers, &IF_NONE_MATCH)?,
            if_unmodified_since: unmodified,
            if_modified_since: modified,
        })
    }

    /// Whether the conditions can be checked only by reading the key. The coordinator checks `If-None-Match: *` itself.
    pub fn need_a_read(&self) -> bool {
        self.if_match.is_some()
            || self.if_unmodified_since.is_some()
            || matches!(self.if_none_match, Some(Tags::Listed(_)))
    }

    /// Drops `If-Modified-Since`, which misses a second write within the same second.
    pub fn without_modified_since(self) -> Preconditions {
        Preconditions { if_modified_since: None, ..self }
    }

    /// Whether any of the conditions applies to a write.
    pub fn restrict_a_write(&self) -> bool {
        self.need_a_read() || self.if_none_match.is_some()
    }

    /// A date cannot distinguish two writes in the same second, so it cannot guard a write. `If-Match` overrides it.
    ///
    /// # Errors
    ///
    /// 400 for `If-Unmodified-Since` without `If-Match`.
    pub fn refuse_date(&self) -> Result<(), HttpError> {
        if self.if_unmodified_since.is_some() && self.if_match.is_none() {
            let message = "If-Unmodified-Since cannot be exact, so a write refuses it: use If-Match with the ETag";
            return Err(HttpError::invalid(message));
        }
        Ok(())
    }

    /// Checks the conditions of a write. `present` is `None` if the key has no value.
    ///
    /// # Errors
    ///
    /// 412 if a condition is not met.
    pub fn check_write(&self, present: Option<&Validators>) -> Result<(), HttpError> {
        self.check_unchanged(present)?;
        match (&self.if_none_match, present) {
            (Some(tags), Some(present)) if tags.match_weakly(&present.tag) => {
                Err(HttpError::condition_not_met("If-None-Match: the key has such a value"))
            }
            _ => Ok(()),
        }
    }

    /// The conditions of a strict write, which the coordinator checks atomically. `None` if there are none.
    ///
    /// # Errors
    ///
    /// 400 for too many tags, and for an `If-None-Match` that can never match.
    pub fn exact(&self) -> Result<Option<Precondition>, HttpError> {
        let mut exact = Precondition::default();
        match &self.if_match {
            Some(Tags::Any) => exact.none_of.push(Version::ABSENT),
            Some(Tags::Listed(tags)) => exact.one_of = Some(versions_of(tags.iter().map(String::as_str))?),
            None => {}
        }
        match &self.if_none_match {
            // No key has a value and lacks one.
            Some(Tags::Any) if self.if_match.is_some() => exact.one_of = Some(Vec::new()),
            Some(Tags::Any) => exact.one_of = Some(vec![Version::ABSENT]),
            Some(Tags::Listed(tags)) => {
                let versions = versions_of(tags.iter().map(|tag| as_strong(tag)))?;
                // A mistyped `*` matches no value, so it would make the write unconditional.
                if versions.is_empty() {
                    return Err(HttpError::invalid("If-None-Match needs * or the ETag of a strict value"));
                }
                exact.none_of.extend(versions);
            }
            None => {}
        }
        Ok(self.restrict_a_write().then_some(exact))
    }

    /// Whether the client already has the current values, so that the answer is 304.
    ///
    /// # Errors
    ///
    /// 412 if `If-Match` or `If-Unmodified-Since` is not met.
    pub fn is_not_modified(&self, present: &Validators) -> Result<bool, HttpError> {
        self.check_unchanged(Some(present))?;
        Ok(match &self.if_none_match {
            Some(tags) => tags.match_weakly(&present.tag),
            None => self.if_modified_since.is_some_and(|since| present.modified <= since),
        })
    }

    fn check_unchanged(&self, present: Option<&Validators>) -> Result<(), HttpError> {
        let reason = match (&self.if_match, self.if_unmodified_since, present) {
            (Some(_), _, None) => "If-Match: the key has no value",
            (Some(listed @ Tags::Listed(tags)), _, Some(present)) if !tags.contains(&present.tag) => {
                if listed.match_weakly(&present.tag) {
                    "If-Match: a weak ETag never matches. A compressing proxy has added the W/: send the tag without it"
                } else {
                    "If-Match: the key has another ETag"
                }
            }
            (None, Some(since), Some(present)) if present.modified > since => {
                "If-Unmodified-Since: the key was written later"
            }
            _ => return Ok(()),
        };
        Err(HttpError::condition_not_met(reason))
    }
}

impl Tags {
    /// Parses a list of entity tags. Tags without quotes are accepted, because the parts of a multipart response show
    /// them that way.
    fn of(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, HttpError> {
        let mut tags = Vec::new();
        for value in headers.get_all(name) {
            tags.extend(utf8(name, value)?.split(',').map(str::trim));
        }
        Ok(match tags[..] {
            [] => None,
            ["*"] => Some(Tags::Any),
            _ => Some(Tags::Listed(tags.iter().map(|tag| tag.replace('"', "")).collect())),
        })
    }

    fn match_weakly(&self, present: &str) -> bool {
        match self {
            Tags::Any => true,
            Tags::Listed(tags) => tags.iter().any(|tag| as_strong(tag) == present),
        }
    }
}

/// Whether a header makes the write of a strict key conditional.
pub fn has_strict_condition(headers: &HeaderMap) -> Result<bool, HttpError> {
    let has_context = headers.contains_key(VCLOCK) || headers.contains_key(IF_NOT_MODIFIED);
    Ok(has_context || Preconditions::of(headers)?.restrict_a_write())
}

/// The entity tag of a strict value.
pub fn tag_of_version(version: Version) -> String {
    format!("{:016x}", version.0)
}

/// Leaves out the tags that no value can have.
fn versions_of<'a>(tags: impl ExactSizeIterator<Item = &'a str>) -> Result<Vec<Version>, HttpError> {
    if tags.len() > MAX_EXACT_TAGS {
        return Err(HttpError::invalid(format!("a condition of a strict key has at most {MAX_EXACT_TAGS} tags")));
    }
    let version_of = |tag: &str| {
        let version = Version(u64::from_str_radix(tag, 16).ok()?);
        (version != Version::ABSENT && tag_of_version(version) == tag).then_some(version)
    };
    Ok(tags.filter_map(version_of).collect())
}

fn as_strong(tag: &str) -> &str {
    tag.strip_prefix("W/").unwrap_or(tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: &str = "Sun, 06 Nov 1994 12:00:00 GMT";
    const MORNING: &str = "Sun, 06 Nov 1994 08:00:00 GMT";

    fn conditions(headers: &[(&'static str, &str)]) -> Preconditions {
        let headers = headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        Preconditions::of(&headers.collect()).unwrap()
    }

    fn present() -> Validators {
        Validators { tag: "b".to_owned(), modified: httpdate::parse_http_date(NOON).unwrap() }
    }

    #[test]
    fn a_weak_tag_counts_for_a_read_and_not_for_if_match() {
        assert!(conditions(&[("if-none-match", r#""a", W/"b""#)]).is_not_modified(&present()).unwrap());
        assert!(conditions(&[("if-match", r#"W/"b""#)]).check_write(Some(&present())).is_err());
        assert!(conditions(&[("if-match", r#""a", b"#)]).check_write(Some(&present())).is_ok());
    }

    #[test]
    fn a_tag_overrides_a_date() {
        assert!(
            !conditions(&[("if-none-match", "a"), ("if-modified-since", NOON)]).is_not_modified(&present()).unwrap()
        );
        assert!(
            conditions(&[("if-match", "b"), ("if-unmodified-since", MORNING)]).check_write(Some(&present())).is_ok()
        );
    }

    #[test]
    fn an_empty_if_match_matches_nothing() {
        assert!(conditions(&[("if-match", "")]).check_write(Some(&present())).is_err());
    }
}
