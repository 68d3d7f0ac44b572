//! The controller's limits and timeouts, each with what happens when it is reached.

use std::time::Duration;

// Manual section: API requests.
/// The maximum size of a request message. A larger one is rejected with InvalidParameterException.
///
/// A task definition may have 64 KiB, so this leaves room for the largest batch that the API accepts.
pub const REQUEST_BYTES: usize = 4 << 20;

// Manual section: API requests.
/// The maximum number of structures in one request.
///
/// It is checked before decoding, because an empty structure takes a byte on the wire and up to a kilobyte in memory.
/// The largest PutMetricData request has 33,000.
pub const REQUEST_STRUCTURES: usize = 50_000;

// Manual section: API requests.
/// The maximum number of values of any type in one request, checked before decoding.
///
/// The largest PutMetricData request has about 470,000, counting field names.
pub const REQUEST_VALUES: usize = 500_000;

// Manual section: API requests.
/// The maximum nesting depth of messages in a request.
///
/// Protobuf libraries decode 100 levels, and a stored value must still decode when it is nested in log entries and
/// responses.
pub const REQUEST_DEPTH: usize = 80;

// Manual section: CodeDeploy.
/// The maximum size of a CodeDeploy AppSpec file. A larger one is rejected.
pub const APP_SPEC_BYTES: usize = 64 << 10;

// Manual section: CloudWatch.
/// The maximum number of GetMetricData calls that a controller evaluates concurrently. Further calls wait.
pub const METRIC_READS: usize = 4;

// Manual section: CloudWatch.
/// The maximum size of a Prometheus remote write request, with the labels counted once per sample. A larger one is
/// rejected.
pub const REMOTE_WRITE_BYTES: usize = 32 << 20;

// Manual section: API requests.
/// The maximum total size of the bodies of all AWS requests in progress. Beyond it, requests get ThrottlingException.
pub const BODIES_BYTES: usize = 128 << 20;

// Manual section: API requests.
/// The timeout for receiving the body of an AWS request.
pub const BODY_DEADLINE: Duration = Duration::from_secs(60);

/// How long the body of a request with an unknown key is read and discarded, so that the client receives the error
/// response.
pub const DISCARD_DEADLINE: Duration = Duration::from_secs(2);

// Manual section: API requests.
/// The maximum number of concurrent client calls. Further calls get ThrottlingException, which every client retries.
///
/// Calls from agents and other controllers are exempt, because they must succeed under heavy client load.
pub const CONCURRENT_CALLS: usize = 1_024;

// Manual section: API requests.
/// The maximum number of open WatchEvents, ReadLogs, DryRun and OpenConduit streams. Further ones get ThrottlingException.
///
/// Streams are limited separately from calls, because the client decides when they end.
pub const OPEN_STREAMS: usize = 512;

// Manual section: Installation.
/// The default size limit of the replicated state (`--state-budget-mib`). Beyond it, requests that add to the state get
/// LimitExceededException. While it writes a snapshot, a controller needs about four times the state's size in memory.
pub const STATE_BUDGET_MIB: u64 = 512;

// Manual section: API requests.
/// The default rate limit of one access key on one controller, in calls per second (`--calls-per-key`). Beyond it,
/// calls get ThrottlingException.
pub const CALLS_PER_KEY: u32 = 2_000;

/// The size of the burst of calls that an idle access key may make, in seconds' worth of its rate limit.
pub const KEY_BURST_SECONDS: f64 = 2.0;

/// The resolution of an access key's last-used time. A busy key costs one Raft command per interval.
pub const KEY_USE_RESOLUTION: Duration = Duration::from_secs(300);

/// How long task network changes are batched before they are sent, so that a burst costs one message per agent.
pub const NETWORK_DEBOUNCE: Duration = Duration::from_millis(50);

/// The interval between broadcasts of network or DNS updates grows by this much for each connected agent.
pub const BROADCAST_PER_SESSION: Duration = Duration::from_micros(750);

/// The maximum interval between broadcasts of network or DNS updates.
pub const BROADCAST_MAX_INTERVAL: Duration = Duration::from_millis(250);

/// The retry delay that is suggested to clients in throttling and unavailability errors.
pub const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How many times a request that conflicts with a concurrent write is revalidated on a newer view, before the client
/// gets a retryable error.
pub const CONFLICT_RETRIES: usize = 3;

/// How many times a write that often conflicts is revalidated, such as concurrent registrations of a task definition
/// revision. It applies instead of [`CONFLICT_RETRIES`].
pub const CONTENDED_RETRIES: usize = 50;

/// How long a write waits until this controller has applied it. After that, the client is told that the write succeeded
/// but its result cannot be returned. A follower lags by about a heartbeat unless it is partitioned.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The capacity of the cache of verified tokens. When it is full, expired entries are evicted, or all entries if none
/// has expired.
pub const VERIFIED_TOKENS: usize = 4_096;

/// How long a verified token is cached. It can be short, because a cache hit saves only an HMAC.
pub const VERIFIED_TOKEN_TTL: Duration = Duration::from_secs(30);

/// The maximum number of events in one WatchEvents batch. A stream holds no more in memory, apart from transport
/// buffers.
pub const EVENTS_PER_BATCH: usize = 256;

// Manual section: Installation.
/// The maximum number of agent sessions on one controller. Further agents must try another controller.
pub const SESSIONS: usize = 5_000;

/// The capacity of the outgoing message queue of one agent. If it stays full for too long, the session is closed.
pub const SESSION_QUEUE: usize = 64;

/// The maximum number of task reports in one command. Further reports go into the next command.
pub const REPORTS_PER_COMMAND: usize = 500;

// Manual section: Lifecycle hooks.
/// The maximum size of a response from a lifecycle hook or another external server.
///
/// It is the size limit for JWT signing keys, which are the largest responses. Source: ELB user guide, "Verify JWTs
/// using an Application Load Balancer".
pub const WEB_RESPONSE_BYTES: usize = 150 << 10;

/// How long an identity provider's signing keys are cached. They are fetched again sooner if they fail to verify a
/// token.
pub const PROVIDER_KEYS_TTL: Duration = Duration::from_secs(3_600);

/// The minimum interval between fetches of an identity provider's keys, when a token matches no cached key.
pub const PROVIDER_RETRY: Duration = Duration::from_secs(30);

/// The minimum interval between two fetches of a load balancer's JWKS, regardless of how many tokens fail verification.
pub const JWKS_REFETCH: Duration = Duration::from_secs(10);

/// The timeout for exchanging a token at AWS's STS, and for reading a published document of the issuer.
pub const STS_TIMEOUT: Duration = Duration::from_secs(8);

/// The timeout for fetching an identity provider's keys.
pub const PROVIDER_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of logins at load balancers that wait for a provider, and separately of refreshes. More get 500.
pub const USER_EXCHANGES: usize = 256;

/// How long the result of refreshing a load balancer's session is reused for requests that still have the old cookie.
pub const USER_REFRESH_REUSE: Duration = Duration::from_secs(60);

/// The maximum number of those results. The oldest is dropped first.
pub const USER_REFRESH_RESULTS: usize = 2_048;

/// The maximum size of a user's claims and access token at a load balancer. A larger login gets 500, as on AWS.
pub const USER_CLAIMS_BYTES: usize = 11 << 10;

/// The maximum total size of the bodies of unauthenticated requests in progress, such as web identity logins. Further
/// requests are rejected.
pub const ANONYMOUS_BODIES_BYTES: usize = 256 << 10;

/// The longest that any request to an outside server may take, from name lookup to the end of the response.
pub const WEB_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum number of concurrent ACME orders and renewal checks. Other certificates wait.
pub const ACME_CONCURRENCY: usize = 16;

/// The overall timeout of one ACME order. An order that times out is retried.
pub const ACME_ORDER_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a program may take to add or remove a DNS-01 record. It is then killed.
pub const ACME_DNS_PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

/// How long an order waits for name servers to return its DNS-01 records. It then goes on.
pub const ACME_DNS_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(180);

/// The number of domains whose DNS records one request looks up at a time.
pub const DNS_CHECK_CONCURRENCY: usize = 32;

/// How long a request looks up the DNS records of domains. The rest are shown as unchecked.
pub const DNS_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest `Retry-After` delay that is honoured. A longer delay is reduced to this.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The longest `Retry-After` delay that is honoured for an identity provider's signing keys, because logins fail
/// without them.
pub const WEB_MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// The maximum number of signing key URLs whose `Retry-After` is remembered. Other URLs are retried at their usual
/// interval.
pub const WEB_DEFERRED_URLS: usize = 1_000;

// Not in the manual.
/// The maximum number of tokens, and of `Retry-After` delays, that the pull-through cache remembers. Further ones are
/// not remembered.
pub const UPSTREAM_ENTRIES: usize = 1_000;

// Not in the manual.
/// The maximum number of names in a `ListLostContent` response. Further ones are only counted.
pub const LOST_NAMES: usize = 2_000;

// Manual section: Lifecycle hooks.
/// The maximum number of concurrent calls to lifecycle hooks in an installation. Further calls wait.
pub const HOOK_CALLS: usize = 256;

/// The maximum length of a certificate's stored failure reason. A longer one is truncated.
pub const ACME_REASON_CHARS: usize = 1_000;

// Manual section: Lifecycle hooks.
/// The timeout for the response of a lifecycle hook or a webhook. A call that times out is retried.
pub const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent alarm notifications to URLs. Further notifications wait.
pub const ALARM_POSTS: usize = 32;

// Manual section: CloudWatch Logs.
/// The maximum number of container log streams through one controller. Further streams are rejected.
pub const LOG_STREAMS: usize = 256;

/// The maximum number of concurrent resource usage queries to agents through one controller. Further queries are
/// rejected.
pub const USAGE_QUERIES: usize = 256;

/// How long a new deployment has to place its tasks. After that, hosts that have none of its tasks prefetch its images.
pub const PREFETCH_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of services whose last prefetched deployment is remembered. Beyond it, agents may get duplicate
/// prefetch requests.
pub const TRACKED_PREFETCHES: usize = 10_000;

/// The maximum number of chunks buffered in one container log stream. When the buffer is full, the agent waits.
pub const LOG_CHUNKS_IN_FLIGHT: usize = 64;

// Manual section: Exec.
/// The maximum number of exec streams to the agents of one controller. Further streams are rejected.
pub const EXEC_STREAMS: usize = 256;

/// The maximum number of chunks buffered in each direction of an exec stream. When the buffer is full, the sender
/// waits.
pub const EXEC_CHUNKS_IN_FLIGHT: usize = 16;

/// The number of hosts that one request asks for a volume's data at a time. The others wait.
pub const VOLUME_PROBES: usize = 32;

/// How long an agent may take to open the exec stream that the controller requested.
pub const EXEC_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

// Manual section: Exec.
/// The idle timeout of an interactive terminal, after which its command is ended. It is the same as on ECS.
pub const TERMINAL_IDLE_TIMEOUT: Duration = Duration::from_secs(20 * 60);

// Manual section: Exec.
/// The maximum number of forwarded connections that share one Session Manager data channel. Further connections are
/// closed.
pub const CHANNEL_CONNECTIONS: usize = 64;

/// The maximum number of data channel WebSockets that have not yet presented a session token. Further ones are closed.
pub const OPENING_CHANNELS: usize = 128;

/// The lifetime of a Session Manager session's token. It can be short, because the client connects immediately.
pub const SESSION_TOKEN_TTL: Duration = Duration::from_secs(60);

/// The maximum number of exec output chunks queued for the log archive. Further output is left out of the transcript.
pub const TRANSCRIPT_CHUNKS: usize = 256;

// Manual section: Exec.
/// The maximum size of an exec session's transcript. Later output is not stored.
pub const TRANSCRIPT_BYTES: usize = 64 << 20;

/// The maximum amount of exec session output that is written to the log archive in one batch.
pub const TRANSCRIPT_BATCH_BYTES: usize = 256 << 10;

/// The length after which an unterminated line of exec output is stored as one log event.
pub const TRANSCRIPT_LINE_BYTES: usize = 64 << 10;

// Manual section: CloudWatch Logs.
/// The default disk limit of the log archive on one controller (`--log-archive-mib`). Beyond it, the largest log group
/// or service loses its oldest events.
pub const LOG_ARCHIVE_MIB: u64 = 10 << 10;

// Manual section: Audit trail.
/// The default disk limit of the audit trail on one controller (`--audit-mib`). Beyond it, the oldest events are
/// deleted.
pub const AUDIT_MIB: u64 = 1 << 10;

/// The size of the log archive's in-memory cache.
pub const ARCHIVE_CACHE_BYTES: u64 = 8 << 20;

/// The maximum number of writes queued for one controller's log archive, each of up to 1 MiB. Further writers wait.
pub const ARCHIVE_WRITES: usize = 32;

/// The maximum number of concurrent reads of one controller's log archive. Further reads wait.
pub const ARCHIVE_READS: usize = 8;

/// The number of bytes that one archive read scans before it returns a partial result. It bounds the cost of a filter
/// that matches nothing.
pub const ARCHIVE_SCAN_BYTES: usize = 32 << 20;

/// How long one read of the log archive may scan before it returns a partial result.
pub const ARCHIVE_SCAN_TIME: Duration = Duration::from_secs(1);

// Manual section: CloudWatch Logs.
/// The maximum number of lines that can be requested from the end of a container's archived log.
pub const ARCHIVE_TAIL: u32 = 100_000;

/// The maximum number of containers of a service's forgotten tasks whose logs one request reads. It reads the newest ones.
pub const FORGOTTEN_LOGS: usize = 5_000;

/// The maximum number of log streams listed in one message between controllers. Further streams come in the next
/// message.
pub const ARCHIVE_STREAMS_PER_LIST: usize = 5_000;

/// The maximum size of one page of log events that a controller copies from another.
pub const ARCHIVE_PAGE_BYTES: usize = 1 << 20;
/// The maximum number of log streams that are scanned for one page of copied log events.
pub const ARCHIVE_PAGE_STREAMS: usize = 2_000;

/// The maximum number of log writes in flight to one other controller. Further writes skip that controller, and fail if
/// they then lack a quorum.
pub const ARCHIVE_COPIES: usize = 64;

// Manual section: Installation.
/// The maximum number of proxy sessions on one controller.
pub const PROXIES: usize = 5_000;

/// A proxy that has not reported for this long is assigned no health checks, and draining does not wait for it. Proxies
/// report every second.
pub const PROXY_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a silent proxy keeps idle services awake, because it may still be serving them. It then counts as gone.
pub const SILENT_PROXY_TIMEOUT: Duration = Duration::from_secs(900);

/// The maximum number of proxies that receive their initial routing table concurrently. Further proxies wait.
pub const PROXY_SYNCS: usize = 16;

/// How long a proxy that receives its initial routing table may count against the [`PROXY_SYNCS`] limit.
pub const PROXY_SYNC_SLOT_TIMEOUT: Duration = Duration::from_secs(2);

/// An update of a routing table is split into messages of about this size.
pub const ROUTE_PART_BYTES: usize = 1 << 20;

/// The maximum size of a proxy's report. A larger one ends the session. It has room for 40,000 checked targets, and
/// together with [`OBSERVATION_BYTES`] fits into [`berth_raft::limits::PEER_MESSAGE_BYTES`].
pub const PROXY_REPORT_BYTES: usize = 6 << 20;

/// The maximum size of the proxy statuses or usage samples in one call to the leader. The rest go into the next call.
pub const OBSERVATION_BYTES: usize = 1 << 20;

// Manual section: CloudWatch.
/// The maximum number of built-in metrics on a controller. Further metrics are dropped with a warning. Each takes a few
/// kilobytes of memory. 3,000 services with a target group each and Container Insights have about 100,000.
pub const METRICS: usize = 120_000;
/// The maximum size of the data points in one message to another controller. The rest go into the next message.
pub const METRIC_BATCH_BYTES: usize = 1 << 20;
// Manual section: CloudWatch.
/// The maximum number of custom metrics, a quota separate from built-in metrics. Further ones are rejected.
pub const CUSTOM_METRICS: usize = 60_000;
// Manual section: CloudWatch.
/// The maximum number of custom metrics in one namespace. It keeps one application from using the whole quota.
pub const METRICS_PER_NAMESPACE: usize = 50_000;
/// A metric counts as one extra metric against the quotas for each full multiple of this many bytes in its name and
/// dimensions.
pub const METRIC_KEY_BYTES: usize = 1_024;

// Manual section: CloudWatch Logs.
/// The maximum number of data points that metric filters may produce in one publishing interval of a second. Further
/// ones are dropped with a warning.
pub const FILTERED_POINTS: usize = 10_000;
/// The maximum number of metrics in one response, when another controller copies this controller's metric store.
pub const COPIED_METRICS: usize = 500;

// Manual section: API requests.
/// The maximum number of permission checks, and of condition key values, for one request. A request with more is
/// rejected.
pub const AUTHORIZATION_CHECKS: usize = 2_000;
/// The interval at which the credential and the permissions of an open stream are re-checked.
pub const STREAM_RECHECK: Duration = Duration::from_secs(1);
/// How long a controller waits for an up-to-date state before it rejects an unknown credential.
pub const UNKNOWN_CREDENTIAL_WAIT: Duration = Duration::from_secs(1);

// Manual section: Console.
/// The maximum number of console pages that receive live updates concurrently. Further pages get HTTP 429.
pub const CONSOLE_PAGES: usize = 1_000;
/// Changes within this time are sent to a console page as one batch.
pub const CONSOLE_BATCH: Duration = Duration::from_millis(250);
/// The interval between heartbeats to a console page while nothing changes.
pub const CONSOLE_HEARTBEAT: Duration = Duration::from_secs(3);
/// The maximum number of changed resources listed in one batch. With more, the console page reloads everything.
pub const CONSOLE_CHANGES: usize = 1_000;
/// The maximum size of the list of requests in one permission check by the console. A longer list is rejected.
pub const CONSOLE_PROBE_BYTES: usize = 64 << 10;
// Manual section: Console.
/// The lifetime of a console login.
pub const LOGIN_DURATION: Duration = Duration::from_secs(12 * 3_600);
// Manual section: Console.
/// The number of failed console logins allowed from one address per [`LOGIN_PERIOD`]. After that, valid logins are
/// rejected too.
pub const LOGIN_ATTEMPTS: u32 = 10;
/// The maximum number of addresses whose failed logins are tracked. Beyond it, one address is evicted.
pub const LOGIN_ADDRESSES: usize = 10_000;
/// The period over which failed console logins are counted.
pub const LOGIN_PERIOD: Duration = Duration::from_secs(60);

// Manual section: Hosts.
/// The maximum number of hosts that are asked for an image before a release. With more hosts, only images of the
/// built-in registry are checked.
pub const IMAGE_CHECK_HOSTS: usize = 20;
/// The number of hosts that are asked for an image at the same time. The others wait for their answers.
pub const IMAGE_CHECKS_IN_FLIGHT: usize = 5;
/// How long a host may take to answer an image check: its own timeout for the registry, and some more. After that, the
/// release goes on without the check.
pub const IMAGE_CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum length of a host's reason for a missing image. The rest is cut off.
pub const IMAGE_CHECK_REASON_LENGTH: usize = 300;

/// The maximum number of blobs that a controller sends to agents concurrently. Further requests wait in order.
pub const IMAGE_DOWNLOADS: usize = 32;
/// The maximum number of active and queued blob downloads: enough for 1,000 hosts with four pulls of three layers each.
/// Beyond it, agents try another controller.
pub const IMAGE_DOWNLOAD_REQUESTS: usize = 12_000;
/// The number of bytes after which a blob download lets a waiting download take its turn.
pub const IMAGE_SLICE_BYTES: usize = 8 << 20;
/// The maximum message size of a blob download.
pub const IMAGE_CHUNK_BYTES: usize = 256 << 10;
/// How long a stalled blob download may keep its place among the concurrent downloads. A download stalls if its agent
/// does not read the data or its blob does not open.
pub const IMAGE_SLOT_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the blob store may return nothing during a download. After that, the download fails and its agent tries
/// another controller.
pub const IMAGE_READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between heartbeats to an agent while its blob download has no data to send.
pub const IMAGE_HEARTBEAT: Duration = Duration::from_secs(5);

/// The most hosts whose servers are listed as unable to start. Further hosts are shown without that cause.
pub const START_FAILURE_HOSTS: usize = 200;
