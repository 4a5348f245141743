//! The control service of protocol 1.
