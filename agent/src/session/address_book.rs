//! The controller addresses to connect to: those that the operator configured, and those learned from controllers.
//!
//! Agents outlive the controllers that they were configured with, so the latest learned addresses are stored on disk.
//! The configured addresses are always tried too, because the learned ones may be stale or unreachable from this host.

use berth_process::net::Rotation;

use crate::channels::is_address;
use crate::limits;

/// The controller addresses, and the order in which they are tried.
#[derive(Debug)]
pub(super) struct AddressBook {
    configured: Vec<String>,
    learned: Vec<String>,
    pub(super) rotation: Rotation,
}

// === impl AddressBook ===

impl AddressBook {
    /// Creates the list of controller addresses, to be tried from index `begin`. A random index spreads agents over the
    /// controllers.
    pub(super) fn new(configured: Vec<String>, learned: Vec<String>, begin: u64) -> Self {
        let mut book = Self { configured, learned, rotation: Rotation::new(Vec::new(), 0) };
        book.rotation = Rotation::new(book.all(), begin);
        book
    }

    /// Replaces the list of controller addresses received earlier with a newly received one. Returns the addresses to
    /// store, or `None` if nothing changed.
    pub(super) fn learn(&mut self, addresses: Vec<String>) -> Option<Vec<String>> {
        let usable = addresses.into_iter().filter(|address| is_address(address));
        let reported: Vec<_> = usable.take(limits::LEARNED_CONTROLLERS).collect();
        // Ignore an empty list, which comes from a controller that is not currently a member of the Raft cluster.
        if reported.is_empty() || reported == self.learned {
            return None;
        }
        self.learned.clone_from(&reported);
        self.rotation.replace(self.all());
        Some(reported)
    }

    /// Adds the new address of this host's own controller. The old one stays, because on a copy it is the original's.
    pub(super) fn add_moved(&mut self, translate: impl Fn(&str) -> String) {
        for address in self.all().iter().map(|known| translate(known)) {
            if !self.addresses().any(|known| known == address) {
                self.configured.push(address);
                self.rotation.replace(self.all());
            }
        }
    }

    /// Returns all known addresses, without duplicates.
    pub(super) fn all(&self) -> Vec<String> {
        self.addresses().map(str::to_owned).collect()
    }

    fn addresses(&self) -> impl Iterator<Item = &str> {
        let configured = self.configured.iter().filter(|address| !self.learned.contains(address));
        self.learned.iter().chain(configured).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn round(address_book: &mut AddressBook, count: usize) -> Vec<String> {
        (0..count).filter_map(|_| address_book.rotation.advance()).collect()
    }

    #[test]
    fn configured_and_learned_addresses_are_each_tried_once_per_round() {
        let mut directory = AddressBook::new(names(&["a:1", "b:1"]), names(&["b:1", "c:1"]), 0);
        assert_eq!(round(&mut directory, 4), ["b:1", "c:1", "a:1", "b:1"]);
    }

    #[test]
    fn the_first_address_is_chosen_by_the_random_offset() {
        let first =
            |begin| AddressBook::new(names(&["a:1", "b:1", "c:1"]), Vec::new(), begin).rotation.advance();
        assert_eq!([first(0), first(1), first(5)].map(Option::unwrap), ["a:1", "b:1", "c:1"]);
        assert_eq!(AddressBook::new(Vec::new(), Vec::new(), 7).rotation.advance(), None);
    }

    #[test]
    fn a_failed_controller_comes_last_in_whatever_order_the_addresses_are_learned() {
        for begin in 0..3 {
            let mut book = AddressBook::new(names(&["b:1", "c:1", "a:1"]), Vec::new(), begin);
            let failed = book.rotation.advance();
            book.learn(names(&["a:1", "b:1", "c:1", "d:1"]));
            assert_eq!(round(&mut book, 4).pop(), failed);
        }
    }

    #[test]
    fn only_new_and_valid_addresses_are_learned() {
        let mut directory = AddressBook::new(names(&["a:1"]), Vec::new(), 0);
        assert_eq!(directory.learn(names(&["b:1", "nowhere", ":2"])), Some(names(&["b:1"])));
        assert_eq!(directory.learn(names(&["b:1"])), None);
        assert_eq!(directory.learn(Vec::new()), None, "nobody is never news");
        let many: Vec<_> = (1..=100).map(|port| format!("h:{port}")).collect();
        assert_eq!(directory.learn(many).map(|reported| reported.len()), Some(limits::LEARNED_CONTROLLERS));
    }
}
