//! The regions that an installation serves, and the selection of a request's region.

use std::collections::BTreeSet;

use berth_process::region::is_well_formed;
use berth_types::core::id::Region;

/// The wildcard that matches every region name.
const ANY: &str = "*";

/// The regions that this installation serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions {
    own: String,
    others: BTreeSet<String>,
}

/// The validated region of a request; `None` is the home region. Stored in the extensions of every request that names a
/// region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectedRegion(pub(crate) Option<Region>);

// === impl Regions ===

impl Regions {
    /// Creates the set from the home region `own` and the additional regions `others`, where `*` matches any region.
    pub fn new(own: &str, others: &[String]) -> Self {
        let others = others.iter().filter(|name| *name != own).cloned().collect();
        Self { own: own.to_owned(), others }
    }

    /// Returns the region called `name`, or `None` if it is not served.
    pub fn choose(&self, name: &str) -> Option<SelectedRegion> {
        if name == self.own {
            return Some(SelectedRegion(None));
        }
        let is_served = self.others.contains(name) || self.others.contains(ANY);
        (is_served && is_well_formed(name)).then(|| SelectedRegion(Some(Region::new(name))))
    }

    /// Returns the names of all served regions, separated by commas, for messages.
    pub fn names(&self) -> String {
        let names = std::iter::once(&self.own).chain(&self.others);
        names.map(String::as_str).collect::<Vec<_>>().join(", ")
    }

    /// Returns whether `name` is valid in the list of additional regions.
    pub(crate) fn may_list(name: &str) -> bool {
        name == ANY || is_well_formed(name)
    }
}

// === impl SelectedRegion ===

impl SelectedRegion {
    /// Returns the region of a request, or `None` for the home region.
    pub(crate) fn of(extensions: &http::Extensions) -> Option<&Region> {
        extensions.get::<Self>().and_then(|chosen| chosen.0.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_regions_are_served_and_a_star_matches_all() {
        let named = |name: &str| Some(SelectedRegion(Some(Region::new(name))));
        let (alone, listed) = (Regions::new("home", &[]), Regions::new("home", &["eu-west-1".to_owned()]));
        let any = Regions::new("home", &["*".to_owned()]);
        for regions in [&alone, &listed, &any] {
            assert_eq!(regions.choose("home"), Some(SelectedRegion(None)), "{regions:?}");
            assert_eq!(regions.choose("*"), None, "{regions:?}");
            assert_eq!(regions.choose("no such"), None, "{regions:?}");
        }
        assert_eq!([&alone, &listed, &any].map(|all| all.choose("eu-west-1").is_some()), [false, true, true]);
        assert_eq!(any.choose("mars-north-1"), named("mars-north-1"));
        assert_eq!(listed.choose("mars-north-1"), None);
        assert_eq!(listed.names(), "home, eu-west-1");
    }
}
