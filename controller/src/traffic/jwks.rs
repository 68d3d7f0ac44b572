//! A cache of the JSON Web Key Sets (JWKS) that verify clients' tokens. Every controller fetches the key sets that load
//! balancers refer to, so that proxies connect only to clients, targets and controllers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_process::jwt::KeySet;
use berth_process::telemetry::chain;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Proxies;
use crate::limits::{JWKS_REFETCH, PROVIDER_KEYS_TTL, PROVIDER_RETRY, PROVIDER_TIMEOUT};
use crate::web;

/// The interval between checks for key sets that are due to be fetched.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The minimum interval between warnings that a key set cannot be fetched.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of keys in a key set. A larger set is rejected entirely. Source: ELB user guide, "Verify JWTs
/// using an Application Load Balancer".
const MAX_KEYS: usize = 10;

/// The cached JSON Web Key Sets, keyed by URL.
#[derive(Debug)]
pub(super) struct KeySets {
    web: web::Client,
    cache: Mutex<BTreeMap<String, CachedKeySet>>,
    /// Incremented whenever a cached key set changes.
    version: watch::Sender<u64>,
}

#[derive(Debug)]
struct CachedKeySet {
    fetched: Instant,
    due: Instant,
    /// The key set as JSON, from the last successful fetch.
    text: Option<String>,
    /// When a failure to fetch this key set was last logged.
    last_warned: Option<Instant>,
}

// === impl KeySets ===

impl KeySets {
    pub(super) fn new(web: web::Client) -> Self {
        Self { web, cache: Mutex::default(), version: watch::Sender::new(0) }
    }

    pub(super) fn versions(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Returns the cached key sets for `urls` as JSON, keyed by URL. Skips URLs that have not been fetched yet.
    pub(super) fn of<'a>(&self, urls: impl Iterator<Item = &'a str>) -> BTreeMap<String, String> {
        let cache = self.cache.lock();
        urls.filter_map(|url| Some((url.to_owned(), cache.get(url)?.text.clone()?))).collect()
    }

    /// Schedules an early refetch of the key sets at `urls`, because a proxy has seen a token that they do not verify.
    pub(super) fn mark_stale(&self, urls: &[String]) {
        for url in urls {
            if let Some(known) = self.cache.lock().get_mut(url) {
                known.due = known.due.min(known.fetched + JWKS_REFETCH);
            }
        }
    }

    /// Fetches the key sets in `wanted` that are due, and evicts key sets that are not in `wanted`.
    async fn refresh(&self, wanted: BTreeSet<String>) {
        self.cache.lock().retain(|url, _| wanted.contains(url));
        join_all(wanted.into_iter().map(|url| self.refresh_one(url))).await;
    }

    async fn refresh_one(&self, url: String) {
        if self.cache.lock().get(&url).is_some_and(|known| known.due > Instant::now()) {
            return;
        }
        let fetched = timeout(PROVIDER_TIMEOUT, self.fetch(&url)).await;
        let fetched = fetched.unwrap_or_else(|_| Err(format!("no response in {PROVIDER_TIMEOUT:?}")));

        let now = Instant::now();
        let mut cache = self.cache.lock();
        let known = cache.entry(url.clone()).or_insert(CachedKeySet {
            fetched: now,
            due: now,
            text: None,
            last_warned: None,
        });
        known.fetched = now;
        match fetched {
            Ok(text) => {
                known.due = now + PROVIDER_KEYS_TTL;
                if known.text.as_ref() != Some(&text) {
                    known.text = Some(text);
                    self.version.send_modify(|version| *version += 1);
                }
            }
            // Retain the cached keys after a failed fetch: they may still be valid.
            Err(reason) => {
                known.due = now + PROVIDER_RETRY;
                if known.last_warned.is_some_and(|told| now - told < WARNING_INTERVAL) {
                    return;
                }
                known.last_warned = Some(now);
                let has_some = known.text.is_some();
                tracing::warn!(url, reason, has_some, "cannot fetch the JWKS of a load balancer; retrying");
            }
        }
    }

    async fn fetch(&self, url: &str) -> Result<String, String> {
        let (status, body) = self.web.get(url).await.map_err(|error| chain(&error).to_string())?;
        if !status.is_success() {
            return Err(format!("the response status is {status}"));
        }
        let keys = KeySet::parse(&body).map_err(|error| format!("the response is not a JWKS: {error}"))?;
        if keys.count() > MAX_KEYS {
            return Err(format!("it has {} signature keys, and the limit is {MAX_KEYS}", keys.count()));
        }
        Ok(keys.to_json())
    }
}

// === impl Proxies ===

impl Proxies {
    /// Keeps the key sets that load balancers refer to up to date. Runs until the future is dropped.
    pub async fn follow_key_sets(self) {
        loop {
            let view = self.consensus.view();
            let balancers = view.every_region().flat_map(|region| region.elb().balancers());
            let wanted =
                balancers.flat_map(|balancer| balancer.jwks_endpoints()).map(str::to_owned).collect();
            drop(view);
            self.key_sets.refresh(wanted).await;
            sleep(POLL_INTERVAL).await;
        }
    }
}
