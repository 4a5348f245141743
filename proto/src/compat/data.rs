//! The data service of protocol 1.
