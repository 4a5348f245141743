//! Bulk gets and puts keep the promises of single requests.
