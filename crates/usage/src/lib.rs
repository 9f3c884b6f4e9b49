//! Which selectors and labels queries and rules have used.
