//! Data moves between nodes in bulk.
