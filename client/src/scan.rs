//! Scans of a bucket.
