//! Every bound of the controller in one place, with what happens at it.

use std::time::Duration;

/// Bytes of one request message; beyond it the call is refused with InvalidParameterException. A task definition may
/// have 64 KiB, so this leaves room for the largest batch that the API takes.
pub const REQUEST_BYTES: usize = 4 << 20;

/// Structures in one request; beyond it the request is rejected before it is decoded, because an empty structure takes a
/// byte on the wire and up to a kilobyte in memory. The largest PutMetricData has 33,000.
pub const REQUEST_STRUCTURES: usize = 50_000;

/// Values of any kind in one request, likewise. The largest PutMetricData has about 470,000, counting member names.
pub const REQUEST_VALUES: usize = 500_000;

/// Nested messages in one request; beyond it the request is rejected. Protobuf libraries decode 100, and what is stored
/// must still decode inside log entries and responses.
pub const REQUEST_DEPTH: usize = 80;

/// Bytes of an AppSpec file; a larger one is rejected.
pub const APP_SPEC_BYTES: usize = 64 << 10;

/// GetMetricData calls that a controller evaluates at a time; others wait.
pub const METRIC_READS: usize = 4;

/// Bytes of one remote write request when every sample carries its labels; a larger one is rejected.
pub const REMOTE_WRITE_BYTES: usize = 32 << 20;

/// Bytes that the requests of AWS clients may have together until they are answered; beyond it ThrottlingException.
pub const BODIES_BYTES: usize = 128 << 20;

/// How long the request of an AWS client may take to arrive.
pub const BODY_DEADLINE: Duration = Duration::from_secs(60);

/// How long one without a known key is listened to, so that its client hears the refusal.
pub const DISCARD_DEADLINE: Duration = Duration::from_secs(2);

/// Calls of clients that are carried out at a time; beyond it ThrottlingException, which every client retries. Calls of
/// agents and of other controllers are not counted: they must go through when clients are many.
pub const CONCURRENT_CALLS: usize = 1_024;

/// WatchEvents, ReadLogs and OpenConduit streams that are open at a time; beyond it ThrottlingException. They are bounded
/// apart from calls, because they end when their clients want.
pub const OPEN_STREAMS: usize = 512;

/// The size of the replicated state, unless configured otherwise; beyond it requests that add to it get LimitExceededException.
/// A controller needs about four times as much memory while it writes a snapshot.
pub const STATE_BUDGET_MIB: u64 = 512;

/// Calls a second of one access key at one controller, unless configured otherwise; beyond it ThrottlingException.
pub const CALLS_PER_KEY: u32 = 2_000;

/// Calls that a key which was idle may make at once, in seconds of its rate.
pub const KEY_BURST_SECONDS: f64 = 2.0;

/// How exactly the last use of a key is recorded: a busy key costs one command in this time.
pub const KEY_USE_RESOLUTION: Duration = Duration::from_secs(300);

/// How long changes of the network of tasks gather before agents are told: a burst costs one message each.
pub const NETWORK_PAUSE: Duration = Duration::from_millis(50);

/// The time between two updates of the network, or of DNS names, for each agent that a controller sends them to.
pub const BROADCAST_PER_SESSION: Duration = Duration::from_micros(750);

/// The longest such time.
pub const BROADCAST_PAUSE: Duration = Duration::from_millis(250);

/// How long a throttled or unavailable caller is asked to wait before it tries again.
pub const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How often a request that lost a race is validated again on a newer view before the caller is told to try again.
pub const RACES_PER_CALL: usize = 3;

/// The same for a new revision of a task definition, which anybody may be making at the same time.
pub const RACES_PER_REGISTRATION: usize = 50;

/// How long a call waits until its own change has arrived in the local state; beyond it the caller is told that the
/// change was made and cannot be shown. Followers are behind by a heartbeat, or they are cut off.
pub const CATCH_UP: Duration = Duration::from_secs(10);

/// Tokens that are remembered as verified; beyond it those whose time is over are forgotten, and if there are none, all.
pub const VERIFIED_TOKENS: usize = 4_096;

/// How long a token is remembered as verified. Short: what is remembered costs a lookup instead of an HMAC, no more.
pub const VERIFIED_TOKEN_LIFE: Duration = Duration::from_secs(30);

/// Events of one batch of WatchEvents, the most that a stream holds in memory besides what its transport buffers.
pub const EVENTS_PER_BATCH: usize = 256;
/// What the newest log entries may take in memory; older ones are read from disk.
pub const LOG_TAIL_BYTES: usize = 16 << 20;

/// Log entries since the last snapshot, in mebibytes, unless configured otherwise; beyond it a snapshot is made even when
/// there are few of them. A controller that restarts replays as much, which takes about a second; sled takes twice as
/// much on disk.
pub const LOG_MIB_BEFORE_SNAPSHOT: u64 = 128;

/// The part of those bytes that is kept though a snapshot has them; what is older goes, and a follower that is further
/// behind gets the snapshot.
pub const LOG_PART_BEHIND_SNAPSHOT: u64 = 4;

/// Keys of purged log entries that are deleted at once; a write that arrives meanwhile waits for a few milliseconds.
pub const LOG_SWEEP_KEYS: usize = 512;

/// What one message with log entries to another controller carries, beyond its first entry. Takes 40 ms over 100 Mbit/s,
/// well within a heartbeat.
pub const APPEND_BYTES: usize = 1 << 19;

/// A part of a snapshot on its way to another controller.
pub const SNAPSHOT_CHUNK_BYTES: usize = 4 << 20;

/// A message between controllers; more is refused. The largest are a snapshot chunk, and log entries up to
/// [`APPEND_BYTES`] with one more entry of up to [`PROPOSAL_BYTES`].
pub const PEER_MESSAGE_BYTES: usize = 8 << 20;

/// An encoded command; more is refused before it is proposed. Source: swarmkit's bound on a proposal, 1.5 MiB.
pub const PROPOSAL_BYTES: usize = 3 << 19;

/// The encoded commands that share one log entry; what arrives beyond goes into the next. A command that is larger has
/// one of its own.
pub const ENTRY_BYTES: usize = 1 << 18;

/// Commands of one log entry; what arrives beyond goes into the next.
pub const ENTRY_COMMANDS: usize = 512;

/// Log entries that the leader hands to openraft before the first of them is applied. A follower has one message in flight,
/// so one entry on its way and one ready keep it busy; more would only make entries smaller.
pub const ENTRIES_IN_FLIGHT: usize = 2;

/// How long the answer to a call is waited for after the term of the leader that it went to. Most say at once that nothing
/// was done, or cannot be reached, which is an outcome; without an answer it is unknown.
pub const LAST_WORD: Duration = Duration::from_millis(250);

/// Commands of one call to the leader; what arrives beyond goes into the next. Few enough that the answers, which may
/// name hundreds of refused tasks each, fit into one message.
pub const FORWARD_COMMANDS: usize = 64;

/// Calls with commands to the leader at a time; what arrives meanwhile gathers for the next.
pub const FORWARDS_IN_FLIGHT: usize = 4;

/// Proposals that one controller waits for, its own and forwarded ones; beyond it, new ones are refused as overloaded.
pub const PROPOSALS_IN_FLIGHT: usize = 8_192;

/// Changes that a subscriber may be behind; beyond it, it is told to look at the whole view.
pub const CHANGE_RING: usize = 4_096;

/// Views that are retained for the responses to writes in flight; beyond it, a response shows a later state.
pub const RECORDED_VIEWS: usize = 32;

/// Addresses of controllers that connections are kept to; beyond it, all are made again when they are next needed.
pub const PEER_ADDRESSES: usize = 64;

/// Linearizable reads that wait for their index at one controller; beyond it, new ones are refused as overloaded.
pub const READS_IN_FLIGHT: usize = 16_384;

/// Sessions of agents; one more is told to try another controller.
pub const SESSIONS: usize = 5_000;

/// Messages waiting for one agent; an agent that lets them wait for long loses its session.
pub const SESSION_QUEUE: usize = 64;

/// Task reports of one command; what is more goes into the next.
pub const REPORTS_PER_COMMAND: usize = 500;

/// What the answer of a server of others may have; a longer one is a failure. Source: ELB user guide, "Verify JWTs using an Application Load
/// Balancer", for the keys of tokens, which are the longest.
pub const WEB_ANSWER_BYTES: usize = 150 << 10;

/// How long the keys of an identity provider are good for tokens that they fit.
pub const PROVIDER_KEYS_FRESH: Duration = Duration::from_secs(3_600);

/// How long an identity provider is not asked again for a key that it did not have.
pub const PROVIDER_RETRY: Duration = Duration::from_secs(30);

/// The shortest time between two fetches of a load balancer's JWKS, however many tokens it fails to verify.
pub const JWKS_REFETCH: Duration = Duration::from_secs(10);

/// How long an identity provider may take to tell its keys.
pub const PROVIDER_PATIENCE: Duration = Duration::from_secs(10);

/// What requests may take together whose senders have no access key, because somebody else vouches for them; another is refused.
pub const STRANGERS_BYTES: usize = 256 << 10;

/// The longest that any request to an outside server may take, from name lookup to the end of the response.
pub const WEB_TIMEOUT: Duration = Duration::from_secs(20);

/// ACME orders and renewal checks in progress at a time; other certificates wait for their turn.
pub const ACME_CONCURRENCY: usize = 16;

/// How long one ACME order may take in total; then it fails and is retried.
pub const ACME_ORDER_TIMEOUT: Duration = Duration::from_secs(600);

/// The longest `Retry-After` that is obeyed; a longer one counts as this.
pub const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The same for the signing keys of identity providers, without which nobody can log in.
pub const WEB_DEFERRAL: Duration = Duration::from_secs(600);

/// URLs of such keys whose `Retry-After` is remembered; others are retried at their usual interval.
pub const WEB_DEFERRED_URLS: usize = 1_000;

/// Deployment hooks that are called at a time; the others wait.
pub const HOOK_CALLS: usize = 256;

/// Characters of a certificate's failure reason that are stored; the rest is cut off.
pub const ACME_REASON_CHARS: usize = 1_000;

/// How long a webhook may take to answer; beyond it, it is asked again.
pub const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// URLs that are told of alarms at a time; the others wait.
pub const ALARM_POSTS: usize = 32;

/// Log streams through one controller; one more is refused.
pub const LOG_STREAMS: usize = 256;

/// Questions to agents about what tasks use, open at a time through one controller; one more is refused.
pub const USAGE_QUESTIONS: usize = 256;

/// How long a deployment has to place its tasks before hosts without one are told to fetch its images.
pub const PREFETCH_PAUSE: Duration = Duration::from_secs(1);

/// Deployments whose images agents were told of, by service; beyond it some may be told twice.
pub const PREFETCHES_REMEMBERED: usize = 10_000;

/// Chunks waiting in one log stream; beyond it the agent waits.
pub const LOG_CHUNKS_IN_FLIGHT: usize = 64;

/// Conduits into containers to the agents of one controller; one more is refused.
pub const CONDUITS: usize = 256;

/// Chunks of a conduit waiting in each direction; beyond it whoever sends waits.
pub const CONDUIT_CHUNKS_IN_FLIGHT: usize = 16;

/// How long an agent may take to call back for a conduit.
pub const CONDUIT_CALL_BACK: Duration = Duration::from_secs(10);

/// How long nothing may be typed or printed at a terminal before its command is ended; ECS's own.
pub const IDLE_TERMINAL: Duration = Duration::from_secs(20 * 60);

/// Connections at a time that share one data channel; one more is closed.
pub const CHANNEL_CONNECTIONS: usize = 64;

/// WebSockets at a time that have not shown the token of a session; one more is closed.
pub const OPENING_CHANNELS: usize = 128;

/// How long the token of a session is good for: the client connects at once.
pub const SESSION_TOKEN_LIFE: Duration = Duration::from_secs(60);

/// Of what is printed in a session, chunks on their way to the archive; what comes beyond it is not kept.
pub const TRANSCRIPT_CHUNKS: usize = 256;

/// What is kept of a session; the rest is not.
pub const TRANSCRIPT_BYTES: usize = 64 << 20;

/// What of it is kept at a time.
pub const TRANSCRIPT_BATCH_BYTES: usize = 256 << 10;

/// What of a line without an end is kept as one event.
pub const TRANSCRIPT_LINE_BYTES: usize = 64 << 10;

/// What the archive of logs takes on the disk of one controller, in mebibytes, unless configured otherwise; beyond it the
/// oldest events go.
pub const LOG_ARCHIVE_MIB: u64 = 10 << 10;

/// The same for the audit trail.
pub const AUDIT_MIB: u64 = 1 << 10;

/// What the archive of logs may keep of its files in memory.
pub const ARCHIVE_CACHE_BYTES: u64 = 8 << 20;

/// Writes that wait for the archive of one controller; beyond it, whoever writes waits. Each may have a mebibyte.
pub const ARCHIVE_WRITES: usize = 32;

/// Reads of one controller's archive at a time; more wait.
pub const ARCHIVE_READS: usize = 8;

/// What one read looks at before it answers with what it has, so that a filter that finds nothing does not take for ever.
pub const ARCHIVE_LOOKED_AT_BYTES: usize = 32 << 20;

/// How long it looks, should that be over earlier.
pub const ARCHIVE_LOOKED_FOR: Duration = Duration::from_secs(1);

/// Lines of the log of one container that are read from its end; more are not shown.
pub const ARCHIVE_TAIL: u32 = 100_000;

/// Log streams in one message between controllers; more come with the next.
pub const ARCHIVE_STREAMS_PER_LIST: usize = 5_000;

/// Bytes of events that one controller copies from another at a time, and streams that are looked at for them; more come with
/// the next page.
pub const ARCHIVE_PAGE_BYTES: usize = 1 << 20;
/// See above.
pub const ARCHIVE_PAGE_STREAMS: usize = 2_000;

/// Copies of log events on their way to one other controller; beyond it, no copy is made there, and the write fails if that is
/// one too many.
pub const ARCHIVE_COPIES: usize = 64;

/// Proxies that have their session with one controller.
pub const PROXIES: usize = 5_000;

/// A proxy that is silent for longer checks no targets, and draining does not wait for it. It reports every second.
pub const PROXY_SILENCE: Duration = Duration::from_secs(5);

/// Proxy sessions that get their first table at the same time. The others wait.
pub const PROXY_SYNCS: usize = 16;

/// How long one of them may make the others wait.
pub const PROXY_SYNC_TURN: Duration = Duration::from_secs(2);

/// An update of a routing table is split into messages of about this size.
pub const ROUTE_PART_BYTES: usize = 1 << 20;

/// A report of a proxy; a larger one ends the session. It has room for 40,000 checked targets, and with [`OBSERVATION_BYTES`] fits into
/// [`PEER_MESSAGE_BYTES`].
pub const PROXY_REPORT_BYTES: usize = 6 << 20;

/// Proxy statuses or usage samples in one call to the leader. More go into the next call.
pub const OBSERVATION_BYTES: usize = 1 << 20;

/// Built-in metrics that a controller keeps, some kilobytes each in memory; new ones beyond it are dropped, with a warning.
/// 3,000 services with a target group each and Container Insights have about 100,000.
pub const METRICS: usize = 120_000;
/// Bytes of data points in one message to another controller; more go into the next.
pub const METRIC_BATCH_BYTES: usize = 1 << 20;
/// Custom metrics, which have their own quota; new ones beyond it are rejected.
pub const CUSTOM_METRICS: usize = 60_000;
/// Custom metrics of one namespace, likewise, so that one application leaves room for the others.
pub const METRICS_PER_NAMESPACE: usize = 50_000;
/// A metric counts against these quotas once more for each this many bytes of its name and dimensions.
pub const METRIC_KEY_BYTES: usize = 1_024;

/// Data points that metric filters may produce between two publications, a second apart. Further ones are dropped with a warning.
pub const FILTERED_POINTS: usize = 10_000;
/// Metrics of one answer to a controller that copies them.
pub const COPIED_METRICS: usize = 500;

/// Actions on resources, and values of condition keys, that are evaluated for one request. A request with more is rejected.
pub const AUTHORIZATION_CHECKS: usize = 2_000;
/// How often the credential and the rights of an open stream are checked again.
pub const STREAM_RECHECK: Duration = Duration::from_secs(1);
/// How long a controller waits for the current state before it rejects a credential that it does not know.
pub const UNKNOWN_CREDENTIAL: Duration = Duration::from_secs(1);

/// Pages of the console that hear of changes at a time; another is told that there are too many.
pub const CONSOLE_PAGES: usize = 1_000;
/// What happens within this time comes to a page at once.
pub const CONSOLE_BATCH: Duration = Duration::from_millis(250);
/// How often a page to which nothing happens hears that it is live.
pub const CONSOLE_BEAT: Duration = Duration::from_secs(3);
/// Things of one batch that are named; beyond it the page looks at everything anew.
pub const CONSOLE_CHANGES: usize = 1_000;
/// Bytes of the requests that a page has checked against its rights at once. A longer list is rejected.
pub const CONSOLE_PROBE_BYTES: usize = 64 << 10;
/// How long somebody stays logged in to the console.
pub const LOGIN_DURATION: Duration = Duration::from_secs(12 * 3_600);
/// Wrong access keys that an address may try in each period; beyond it, right ones are refused as well.
pub const LOGIN_ATTEMPTS: u32 = 10;
/// Addresses of which that is remembered; beyond it, one is forgotten.
pub const LOGIN_ADDRESSES: usize = 10_000;
/// See above.
pub const LOGIN_PERIOD: Duration = Duration::from_secs(60);

/// Blobs that a controller sends to agents at a time. Further requests wait in order.
pub const IMAGE_DOWNLOADS: usize = 32;
/// The same with those that wait: 1,000 hosts with four pulls of three layers. Beyond it agents try another controller.
pub const IMAGE_DOWNLOAD_REQUESTS: usize = 12_000;
/// After this many bytes a download yields to one that is waiting.
pub const IMAGE_SLICE_BYTES: usize = 8 << 20;
/// The largest message of a download.
pub const IMAGE_CHUNK_BYTES: usize = 256 << 10;
/// A download loses its slot if its agent does not read, or its blob does not open, for this long.
pub const IMAGE_SLOT_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// A download fails, and its agent tries another controller, if the blob store returns nothing for this long.
pub const IMAGE_READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How often an agent hears from a download that has no data to send.
pub const IMAGE_HEARTBEAT: Duration = Duration::from_secs(5);
