//! Object storage: buckets and directories behind one interface.
