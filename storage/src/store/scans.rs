//! Reads the records of a bucket in a partition, for scans.
