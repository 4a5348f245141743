//! The peer service of protocol 1.
