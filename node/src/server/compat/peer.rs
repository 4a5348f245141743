//! Serves the peer service of protocol 1.
