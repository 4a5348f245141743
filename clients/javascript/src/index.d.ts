/** 1 to 2,048 bytes. A string stands for its UTF-8. */
export type Key = string | Uint8Array;
/** A string is stored as UTF-8. */
export type Value = string | Uint8Array;
/**
 * A plain object or an array, which is stored as JSON. Whatever JSON would change is refused, such as NaN, a Map or an
 * instance of a class without `toJSON`. A property that is undefined is left out.
 */
export type Json = object;
/** An array of parts, or one integer or Date, which are encoded as by {@link makeKey}. A `Key` is used as it is. */
export type Parts = Key | readonly KeyPart[] | number | bigint | Date;
export type Quorum = number | "one" | "quorum" | "all";
/** A TTL in milliseconds. `never`: no expiry. `keep`: the expiry of the replaced value. `default`: the bucket's TTL. */
export type Ttl = number | "never" | "keep" | "default";
/** Merges two or more siblings, or chooses one. The result should not depend on their order. */
export type Resolve<V = Value> = (siblings: readonly Sibling[]) => V;
export type BucketType =
  | "default"
  | "counters"
  | "sets"
  | "maps"
  | "strict"
  | "locks"
  | "ordered"
  | "ordered-strict"
  | "tables";
/** One string, or several. */
export type Strings = string | Iterable<string>;

/** A client for one cluster. It need not be closed. */
export class Client {
  /**
   * @param nodes The HTTP addresses of some or all nodes. Without a scheme they are https:// if there is a certificate
   * file, a password or a token, and otherwise http://.
   */
  constructor(nodes: string | readonly string[], options?: ClientOptions);
  /** Returns a bucket, which need not be created first. `resolve` merges the siblings of its keys. */
  bucket(name: string, options?: { resolve?: Resolve<Value | Json> }): Bucket & Indexed & JsonUpdates;
  /**
   * Returns a bucket of 64-bit counters, which need not be created first. Without `bigint`, using a `value` with a
   * counter beyond `Number.MAX_SAFE_INTEGER` throws a RangeError.
   */
  counters(name: string, options?: { bigint?: false }): Counters;
  counters(name: string, options: { bigint: true }): Counters<bigint>;
  /** Returns a bucket of sets, which need not be created first. */
  sets(name: string): Sets;
  /** Returns a bucket of maps, which need not be created first. `bigint` is as for {@link Client.counters}. */
  maps(name: string, options?: { bigint?: false }): Maps;
  maps(name: string, options: { bigint: true }): Maps<bigint>;
  /** Returns a bucket of linearizable keys, which need not be created first. */
  strict(name: string): StrictBucket & Indexed & JsonUpdates;
  /** Returns a bucket that behaves like a plain bucket, and also has ranges. */
  ordered(name: string, options?: { resolve?: Resolve<Value | Json> }): OrderedBucket & JsonUpdates;
  /** Returns a bucket that behaves like a strict bucket, and also has ranges. */
  orderedStrict(name: string): OrderedStrictBucket & JsonUpdates;
  /** Returns a table of DynamoDB's API, to scan or watch it. Each value is an item in DynamoDB JSON. */
  table(name: string): Pick<Bucket, "get" | "keys" | "scan" | "watch">;
  /** Returns a bucket of locks, which need not be created first. The default name is `locks`. */
  locks(name?: string): Locks;
  /** The names of all buckets of one type that have keys. */
  buckets(options?: { type?: BucketType } & PageOptions): Promise<string[] & Completeness>;
  /** Begins a transaction. Nothing is sent before {@link Transaction.commit}. */
  transaction(options?: TransactionOptions): Transaction;
  /** Reads 1 to 100 distinct keys at one instant. The results are in the order of the keys. */
  snapshot(keys: Iterable<readonly [StrictBucket, Key]>, options?: { timeout?: number }): Promise<Fetched[]>;
  /**
   * Calls `decide` with a snapshot, and commits its actions if all `keys` are still unchanged.
   *
   * Otherwise it begins again, so `decide` may be called several times. Returns the result of the last call. `timeout`
   * is for all rounds together. Shortly before that deadline, a conflict throws {@link ConditionNotMet}.
   * A put of one of the `keys` keeps the key's expiry and all fields that are not given, as {@link Bucket.update} does.
   */
  transactWith<T>(
    keys: Iterable<readonly [StrictBucket, Key]>,
    decide: (values: Fetched[], actions: Actions) => T | Promise<T>,
    options?: { timeout?: number },
  ): Promise<T>;
}

/**
 * A dated request id for one write. Save it before the write, so that you can repeat the write after a crash.
 *
 * Make the id just before the write. A key throws {@link RequestForgotten} for an id older than the ids it remembers.
 * Sets and maps treat this id as a retry, and only confirm most updates with it. Use your own id for them.
 */
export function newIdempotencyKey(): string;

/** The types of the parts of a key, by the names that {@link splitKey} takes. A number must be a safe integer. */
export interface KeyPartTypes {
  string: string;
  number: number;
  bigint: bigint;
  date: Date;
}
export type KeyPart = KeyPartTypes[keyof KeyPartTypes];

/** The key for these parts. Keys with the same first part sort as their tuples do. */
export function makeKey(...parts: KeyPart[]): string;
/** The prefix for listing the keys that begin with these parts and have at least one more part. */
export function keyPrefix(...parts: KeyPart[]): string;
/** A key without its group, for the bounds of a range. Pass only the parts after the group. */
export function sortKey(...parts: KeyPart[]): string;
/** The prefix of a range over the sort keys that begin with these parts and have at least one more part. */
export function sortKeyPrefix(...parts: KeyPart[]): string;
/**
 * The parts of a key, as in `splitKey(key, "string", "date")`.
 *
 * Throws {@link InvalidRequest} unless {@link makeKey} makes this key from parts of these types. A Date holds only
 * milliseconds, so split a time that may have microseconds as `"string"`.
 */
export function splitKey<T extends (keyof KeyPartTypes)[]>(
  key: Key,
  ...types: T
): { [I in keyof T]: KeyPartTypes[T[I] & keyof KeyPartTypes] };

export interface ClientOptions {
  /** The path of the PEM certificate of the nodes' CA, a root or an intermediate. Default: the CAs that Node trusts. */
  authorityFile?: string | undefined;
  /** The path of the PEM certificate to log in with. All files are read again when they change. */
  certificateFile?: string | undefined;
  /** The path of its private key. */
  keyFile?: string | undefined;
  /** The user to log in as, with `password` or `passwordFile`. */
  user?: string | undefined;
  /** Sent over https://, or to a loopback address, and nowhere else. */
  password?: string | undefined;
  /** The path of a file whose only line is the password. */
  passwordFile?: string | undefined;
  /**
   * A token of Starling, or a JWT of its OpenID Connect issuer, instead of a password. A function is called for each
   * request, and once more if a node refuses its token, so it should cache. What it throws reaches the caller.
   */
  token?: string | (() => string | Promise<string>) | undefined;
  /** The path of a file whose only line is the token. */
  tokenFile?: string | undefined;
  /** The milliseconds for an operation with all its attempts. Default: 5000. */
  timeout?: number;
  /** The milliseconds without any progress after which a node is left for another one. Default: 1000. */
  patience?: number;
  /** Returns the W3C `traceparent` for the request that is about to be sent. */
  traceparent?: () => string | undefined;
  /** Your own `fetch`, for a proxy. It excludes the certificate files. */
  fetch?: typeof fetch;
  /** Clients of other regions, in the order of preference. Each has its own credentials. */
  failover?: readonly Client[];
  /** The linked buckets that may use those regions: names, or patterns such as `carts*`. */
  failoverBuckets?: string | readonly string[];
}

export interface Bucket {
  /** Reads all siblings and their context. A key without a value has no siblings. */
  get(key: Key, options?: GetOptions): Promise<Fetched>;
  /** Replaces the siblings that `context` covers. Without a context the value becomes one more sibling. */
  put(key: Key, value: Value | Json, options?: PutOptions): Promise<Written>;
  /**
   * Reads the key, resolves its siblings, and writes `change(value)` if the key is still unchanged.
   *
   * It begins again if another writer was faster, so `change` may be called several times. The expiry, the content
   * type and the metadata are kept unless they are given, and so are Riak's links and index entries. The new value is
   * stored without compression. An object or an array is stored as JSON, and keeps only a content type of JSON.
   * After {@link ConcurrentWrite}, the new value is stored beside that of another writer.
   */
  update(
    key: Key,
    change: (value: Uint8Array | undefined) => Value | Json | Promise<Value | Json>,
    options?: UpdateOptions,
  ): Promise<Written>;
  /** Deletes the siblings that `context` covers, or else all that a read finds. False if there was no value. */
  delete(key: Key, options?: WriteOptions): Promise<boolean>;
  /**
   * Makes the bucket last-write-wins, and sets its default TTL in milliseconds. Without `ttl`, the TTL is left alone.
   *
   * An application can call this at each start. If nothing changes, any permission on the bucket is enough. The
   * default `timeout` is 30 seconds. A plain and an ordered bucket of the same name share their sibling mode,
   * so the call fails if the other one has keys.
   */
  ensureOverwriting(options?: { ttl?: number; timeout?: number }): Promise<void>;
  /** The keys in the order of their bytes, as strings if they are UTF-8. Each page has a deadline of its own. */
  keys(options?: { prefix?: Parts; after?: Key; pageSize?: number } & PageOptions): Listing<Key>;
  /** The keys with their values, partition by partition. The next page is read ahead, with a deadline of its own. */
  scan(options?: ScanOptions): Listing<Scanned>;
  /**
   * The changes of the bucket, page by page and without end. The feed of the bucket has to be on.
   *
   * The watch reconnects by itself. It requests a page only when the caller asks for that page.
   */
  watch(options?: WatchOptions): AsyncGenerator<FeedPage, void>;
  /**
   * Reads any number of keys, and returns their results in order. `timeout` is for each batch.
   *
   * If keys fail, the call ends with a {@link BulkError} that has all results.
   */
  getMany(keys: Iterable<Key>, options?: GetOptions & { returnErrors?: false }): Promise<Fetched[]>;
  getMany(keys: Iterable<Key>, options: GetOptions & BulkOptions): Promise<(Fetched | StarlingError)[]>;
  /**
   * Puts and deletes any number of keys. Returns a result or a {@link ConditionNotMet} for each write, in order.
   *
   * After any other error, the call ends with a {@link BulkError} that has all results.
   *
   * The writes are not atomic. Writes of the same key are sent one after another. `timeout` is for each batch.
   */
  putMany(
    writes: Iterable<Put<Value | Json> | Delete>,
    options?: BulkWriteOptions & BulkOptions,
  ): Promise<(Written | StarlingError)[]>;
}

export interface JsonUpdates {
  /** Like {@link Bucket.update}, but `change` gets the parsed JSON, or undefined for a missing key. */
  updateJson(key: Key, change: (value: any) => Json | Promise<Json>, options?: UpdateOptions): Promise<Written>;
}

/** The secondary indexes of a bucket. */
export interface Indexed {
  /**
   * Creates an index on these fields of the bucket's JSON values, and waits until it is built, unless `wait` is false.
   *
   * Nothing changes if the same index exists. Throws {@link IndexExists} if an index of this name has other fields, and
   * {@link IndexBuilding} after a minute without progress. `timeout` is for each request. Needs the permission
   * `settings`.
   */
  createIndex(name: string, fields: readonly string[], options?: { wait?: boolean; timeout?: number }): Promise<Index>;
  /** Drops an index. False if the index does not exist, even because of an earlier attempt of this call. */
  dropIndex(name: string, options?: { timeout?: number }): Promise<boolean>;
  /** The bucket's indexes, sorted by name. */
  indexes(options?: { timeout?: number }): Promise<Index[]>;
  /** Selects keys by an index, and sends nothing yet. A query needs the permissions `list` and `read`. */
  query(index: string, options?: QueryOptions): Query;
}

export interface PageOptions {
  /** A page that may be incomplete sets `mayBeIncomplete`. Without this option, it throws {@link QuorumNotMet}. */
  allowIncomplete?: boolean;
}

export interface Completeness {
  /** Unreachable members could have acknowledged writes that are missing here. Check this after the last item. */
  readonly mayBeIncomplete?: boolean;
}

export type Listing<T> = AsyncGenerator<T, void> & Completeness;

/** Linearizable keys. A write with a context is conditional, and a write without one overwrites. */
export interface StrictBucket extends Omit<Bucket, "ensureOverwriting"> {
  /** With `stale`, one replica answers. Its value may be outdated, or a write that is still undecided. */
  get(key: Key, options?: GetOptions & { stale?: boolean }): Promise<Fetched>;
  /**
   * Adds to the decimal integer in the key, by default 1, and returns the sum. A key without a value counts as 0.
   *
   * Throws {@link OutOfBounds} if the sum passes a bound, or if `by` is a number and the sum is not a safe integer.
   */
  add(key: Key, by?: number, options?: SumOptions<number>): Promise<number>;
  add(key: Key, by: bigint, options?: SumOptions<number | bigint>): Promise<bigint>;
  /** Like {@link add}, and also reports a TTL that was not applied. */
  addDetailed(key: Key, by?: number, options?: SumOptions<number>): Promise<Added<number>>;
  addDetailed(key: Key, by: bigint, options?: SumOptions<number | bigint>): Promise<Added<bigint>>;
}

/** Collects up to 100 actions on distinct keys, in strict buckets of the same client. These methods send nothing. */
export interface Actions {
  put(bucket: StrictBucket, key: Key, value: Value | Json, options?: PutActionOptions): this;
  delete(bucket: StrictBucket, key: Key, conditions?: Conditions): this;
  /** Like {@link StrictBucket.add}, but returns no sum. So the sum may use all 64 bits, even if `by` is a number. */
  add(bucket: StrictBucket, key: Key, by?: number | bigint, options?: AddActionOptions): this;
  /** Checks a condition on a key, and leaves the key unchanged. */
  check(bucket: StrictBucket, key: Key, conditions: Conditions): this;
}

export interface Conditions {
  /** Requires that the key is unchanged since the read of this context. */
  context?: string | undefined;
  /** Requires that the key has no value. */
  ifAbsent?: boolean;
  /** Requires that the key has a value. */
  ifExists?: boolean;
}

export type PutActionOptions = Conditions & ValueOptions & Pick<PutOptions, "contentEncoding">;
export type AddActionOptions = Conditions & Pick<SumOptions<number | bigint>, "min" | "max" | "ttl">;

export interface Transaction extends Actions {
  /** Applies all actions, or none. A second call throws {@link InvalidRequest}, even after a failure. */
  commit(): Promise<Committed>;
}

/** Unlike a name, an `idempotencyKey` identifies a transaction only together with the transaction's keys. */
export interface TransactionOptions extends OperationOptions {
  /**
   * 1 to 256 bytes, unique for this user. For `transaction_name_ttl`, the same name with the same actions gets the
   * first outcome again, even a failure. Other actions throw {@link NameInUse}.
   */
  name?: string | undefined;
}

export interface Committed {
  /** Whether an earlier attempt, or an earlier transaction with this name, had committed. */
  readonly repeated: boolean;
}

export interface OrderedBucket extends Bucket, Indexed {
  /**
   * Selects keys of one group, and sends nothing yet. A key consists of its group, a `/` and its sort key.
   *
   * For keys from {@link makeKey}, pass parts, as in `range(["Globex Inc"], { from: ["open", 9] })`.
   * @param group The first part of the keys, or their bytes before the first `/`.
   */
  range(group: Parts, options?: RangeOptions): Range;
}

/** Each key of a range is linearizable, but the range is not a snapshot. */
export interface OrderedStrictBucket extends StrictBucket, Indexed, Pick<OrderedBucket, "range"> {}

/** `timeout` is for each page. `sloppy` and `allowIncomplete` also apply to {@link Range.delete}. */
export interface RangeOptions extends GetOptions, PageOptions {
  /** The lowest sort key, inclusive. It is the lower bound in a reverse range too. */
  from?: Parts;
  /** The upper bound of the sort keys, exclusive. */
  to?: Parts;
  /** Selects only the sort keys with this prefix, or those that begin with these whole parts. */
  prefix?: Parts;
  /** Begins with the highest key. */
  reverse?: boolean;
  /** The most keys of all pages together. */
  limit?: number;
  /** Continues after the entry that has this cursor. */
  cursor?: string | undefined;
  /** Asks every member. The range then has every acknowledged key, or throws {@link QuorumNotMet}. */
  complete?: boolean;
}

/**
 * Neighbouring keys of one group. Iterating yields the keys with their values.
 *
 * Each use reads the range again. `mayBeIncomplete` describes the latest use. Only a `complete` range and a delete
 * can set that flag.
 */
export interface Range extends AsyncIterable<Scanned>, Completeness {
  /** Both options are true by default, but a user who may only list the keys gets no contexts. */
  entries(options?: { values?: boolean; contexts?: boolean }): Listing<Scanned>;
  /** The whole keys, including their group. They are strings if they are UTF-8. */
  keys(): Listing<Key>;
  /** Counts the keys, up to the limit. The replicas read every key for this. */
  count(): Promise<number>;
  /**
   * Deletes the values that the range finds. A range with a limit is refused.
   *
   * If unreachable members may hold further keys, the call deletes the keys that it reaches, and then fails. With
   * `allowIncomplete`, it sets `mayBeIncomplete` of the result instead.
   *
   * After `OutcomeUnknown`, some keys may be deleted, and repeating the call continues.
   *
   * A write that the range has not seen survives, unless it has overwritten a found key in a last-write-wins bucket.
   */
  delete(options?: Pick<WriteOptions, "w" | "pw" | "sloppy"> & PageOptions): Promise<Deleted>;
}

/** `mayBeIncomplete` is enumerable only if it is true, so a complete result deep-equals `{ deleted, changed }`. */
export interface Deleted extends Completeness {
  readonly deleted: number;
  /** The keys that another client has changed between the read and the delete. These changes stay. */
  readonly changed: number;
}

/** An index, and how far it is built. */
export interface Index {
  readonly name: string;
  /** Empty for the index `riak`. */
  readonly fields: readonly string[];
  /** Whether enough running nodes have built the index for a query. */
  readonly ready: boolean;
  /** Whether the index is ready, and no running node is still making progress with its build. */
  readonly built: boolean;
  readonly percent: number;
  readonly nodes: readonly IndexBuild[];
}

/** How far one node has built an index. The numbers are undefined if the node has not reported them. */
export interface IndexBuild {
  readonly node: string;
  readonly percent: number | undefined;
  readonly records: number | undefined;
  readonly problem: string | undefined;
}

/** The value of an indexed field. An integer beyond `Number.MAX_SAFE_INTEGER` is a bigint. */
export type Scalar = string | number | bigint | boolean | null;

/** A bound matches only values of its own JSON type. `undefined` stands for no bound, and `null` is refused. */
export interface QueryOptions extends PageOptions {
  /** The values of the leading fields. The bounds and the prefix apply to the next field. */
  equal?: readonly Scalar[];
  /** The lower bound, inclusive. It is the lower bound in a reverse query too. */
  from?: NonNullable<Scalar> | undefined;
  /** The upper bound, exclusive. */
  to?: NonNullable<Scalar> | undefined;
  /** An inclusive upper bound, in place of `to`. */
  through?: NonNullable<Scalar> | undefined;
  /** Selects only the texts with this prefix. */
  prefix?: string | undefined;
  /** Finds the values that are not JSON, lack a field, or exceed a limit of the index. */
  leftOut?: boolean;
  /** Begins with the highest term. */
  reverse?: boolean;
  /** The most matches of all pages together. */
  limit?: number;
  /** Continues after the match that has this cursor, or after the page that has it as `next`. */
  cursor?: string | undefined;
  /** The milliseconds for each page, including retries. */
  timeout?: number;
}

/**
 * The keys that an index finds, sorted by term and then by key. Iterating yields the matches with their values.
 *
 * Each use runs the query again. `mayBeIncomplete` describes the latest use.
 */
export interface Query extends AsyncIterable<Match>, Required<Completeness> {
  /** Both options are true by default. */
  entries(options?: { values?: boolean; contexts?: boolean }): Listing<Match>;
  /** The key of each match. It is a string if it is UTF-8. */
  keys(): Listing<Key>;
  /** Like {@link entries}, but page by page. */
  pages(options?: { values?: boolean; contexts?: boolean }): Listing<QueryPage>;
  /** Counts the matches, up to the limit. The nodes read every value for this. */
  count(): Promise<number>;
}

/** A key that a query has found, with all its siblings. Arrays and siblings can make a key match several times. */
export interface Match extends Scanned {
  /** The values of the index's fields. Integers are exact, and a fraction is the nearest number. */
  readonly term: readonly Scalar[];
}

/** A page can be short, or even empty, and not be the last. */
export interface QueryPage extends Required<Completeness> {
  readonly entries: readonly Match[];
  readonly count: number;
  /** The cursor that continues after this page. Undefined if the query is known to have ended. */
  readonly next: string | undefined;
}

export interface Added<N> {
  readonly value: N;
  /** True if the requested TTL was not applied. */
  readonly ttlIgnored: boolean;
}

export type OperationOptions = Pick<WriteOptions, "idempotencyKey" | "timeout">;

export interface SumOptions<N> extends OperationOptions {
  min?: N;
  max?: N;
  /** Applies only if the key has no value. */
  ttl?: Ttl;
}

export interface Locks {
  /** Holds a lock while `work` runs. A lost lock does not interrupt `work`, but then throws {@link LockLost}. */
  withLock<T>(name: Key, work: (guard: LockGuard) => T | Promise<T>, options?: LockOptions): Promise<T>;
  /** Acquires a lock, and renews it until it is released or lost. Locks are not reentrant. */
  lock(name: Key, options?: LockOptions): Promise<LockGuard>;
  /** Returns the fencing token, or throws {@link LockHeld}. Count the `duration` from before the first call. */
  tryAcquire(name: Key, holder: string, duration: number, options?: OperationOptions): Promise<number>;
  /** Keeps the lock for another duration, counted from before this call. Throws {@link LockLost}. */
  renew(name: Key, token: number, options?: { timeout?: number }): Promise<void>;
  /** Frees the lock. Throws {@link LockLost} if another holder has taken over. */
  release(name: Key, token: number, options?: { timeout?: number }): Promise<void>;
  /** Reads a lock. Undefined if it was never acquired, or was deleted. */
  show(name: Key, options?: { timeout?: number }): Promise<LockState | undefined>;
}

export interface LockOptions {
  /** A label for people. Default: the host name and the process id. */
  holder?: string;
  /** The milliseconds for which the lock lasts without a renewal, from a second to an hour. Default: 15000. */
  duration?: number;
  /** The milliseconds after which the call gives up with its last error, usually {@link LockHeld}. Default: 60000. */
  wait?: number;
}

/** An acquired lock. It keeps the process alive until it is released or lost. */
export interface LockGuard {
  /** The fencing token. The protected resource should refuse a token below the highest that it has seen. */
  readonly token: number;
  /** False once the lock is lost or released. */
  readonly isHeld: boolean;
  /** Aborts with {@link LockLost} once the lock is lost or released. */
  readonly signal: AbortSignal;
  /** Throws {@link LockLost} unless the lock is held. */
  check(): void;
  /** Never fails. If no node answers, rivals have to wait for the duration. */
  release(): Promise<void>;
}

export interface LockState {
  /** Undefined after a release. A holder that has stopped renewing stays until another one takes over. */
  readonly holder: string | undefined;
  readonly token: number;
  /** In milliseconds. */
  readonly duration: number;
  readonly renewals: number;
}

/** What buckets of counters, sets and maps have in common. */
export interface TypedBucket<V> extends Pick<Bucket, "keys"> {
  /** Reads the value and its context. A key without a value reads as zero or empty. */
  get(key: Key, options?: GetOptions): Promise<TypedFetched<V>>;
  /** Removes what `context` has seen, or else all that a read finds. False if there was no value. */
  delete(key: Key, options?: Omit<WriteOptions, "ifUnchanged">): Promise<boolean>;
  /** See {@link Bucket.scan}. */
  scan(options?: Omit<ScanOptions, "values">): Listing<TypedScanned<V>>;
  /** See {@link Bucket.watch}. */
  watch(options?: WatchOptions): AsyncGenerator<FeedPage<TypedChange<V>>, void>;
}

export interface Counters<N = number> extends TypedBucket<N> {
  /**
   * Adds a positive or negative integer, by default 1, and returns the new value.
   *
   * The increment has counted exactly once if the call succeeds, and at most once after {@link IncrementUnknown}.
   */
  add(key: Key, by?: number | bigint, options?: Omit<AddOptions, "idempotencyKey">): Promise<Updated<N>>;
}

export interface Sets extends TypedBucket<Set<string>> {
  /** An addition wins over a concurrent removal. */
  add(key: Key, elements: Strings, options?: AddOptions): Promise<Updated<Set<string>>>;
  /** An element that the set lacks is no error. */
  remove(key: Key, elements: Strings, options?: AddOptions & RemoveOptions): Promise<Updated<Set<string>>>;
}

export interface Maps<N = number> extends TypedBucket<MapValue<N>> {
  /** Applies all changes together, the removals first, and returns the new map. */
  update(key: Key, changes: MapChanges, options?: AddOptions & RemoveOptions): Promise<Updated<MapValue<N>>>;
}

export interface MapChanges {
  /** Adds to counters. Such an update takes no `idempotencyKey`, and can throw {@link IncrementUnknown}. */
  add?: Readonly<Record<string, number | bigint>>;
  /** Sets registers. Of two concurrent values, the later one wins. */
  set?: Readonly<Record<string, string>>;
  /** Enables flags. */
  enable?: Strings;
  disable?: Strings;
  /** Adds elements to sets. */
  addTo?: Readonly<Record<string, Strings>>;
  removeFrom?: Readonly<Record<string, Strings>>;
  /** Removes the fields of all types with these names. */
  remove?: Strings;
}

/** The fields of a map, by type. The records have no prototype, so any name of a field is safe. */
export interface MapValue<N = number> {
  readonly counters: Readonly<Record<string, N>>;
  /** The flags that are enabled. */
  readonly flags: Set<string>;
  readonly registers: Readonly<Record<string, string>>;
  /** The sets that have an element. */
  readonly sets: Readonly<Record<string, Set<string>>>;
}

export interface AddOptions extends Omit<WriteOptions, "context" | "ifUnchanged"> {
  /** Applies only if the key has no value, or with `extendTtl`. */
  ttl?: Ttl;
  /** Counts `ttl`, or the bucket's TTL, from this update. A key that expires later keeps its expiry. */
  extendTtl?: boolean;
}

export interface RemoveOptions extends Omit<WriteOptions, "ifUnchanged"> {
  /** Limits the removals to what a read has seen. Without a context, the node reads the key first, with `r`. */
  context?: string | undefined;
  r?: Quorum;
}

/** The result of reading a counter, a set or a map. */
export interface TypedFetched<V> {
  /** Zero or empty if the key does not exist. */
  readonly value: V;
  readonly exists: boolean;
  /** A removal with this context removes only what this read has seen. */
  readonly context: string | undefined;
  readonly expiresAt: Date | undefined;
}

export type TypedScanned<V> = TypedFetched<V> & Omit<Scanned, keyof Fetched>;
export type TypedChange<V> = TypedFetched<V> & Omit<Change, keyof Fetched>;

/** The result of updating a counter, a set or a map. */
export interface Updated<V> {
  /** The coordinator's new copy. Undefined if the user may not read it, or the node is short of memory. */
  readonly value: V | undefined;
  readonly context: string | undefined;
  readonly expiresAt: Date | undefined;
  /** Present if the key does not have the TTL that the update has asked for, and the user may read the key. */
  readonly ttlIgnored?: true;
}

export interface ScanOptions extends PageOptions {
  prefix?: Parts;
  /** Default: true. */
  values?: boolean;
  /** Whether entries have their context and their clock. Default: true, unless the user may only list the keys. */
  clocks?: boolean;
  /** Adds deleted and expired keys. */
  tombstones?: boolean;
  /** The first and the last partition to scan, both inclusive. */
  partitions?: readonly [number, number];
  /** Continues an earlier scan after one of its entries. */
  cursor?: string | undefined;
  pageSize?: number;
}

/** The decoded key of an entry. The client always sets both properties, which are not enumerable. */
export interface Keyed {
  /** What follows the key's first `/`, which can be a bound of a range. Undefined if the key has no `/`. */
  readonly sortKey?: Key | undefined;
  /**
   * The parts from which {@link makeKey} makes this key, beginning with the group. Throws {@link InvalidRequest} if
   * none do. An unsafe integer is a bigint, and a time with microseconds stays a string.
   */
  readonly parts?: KeyPart[];
}

/** A key of a scan or a range. It has its `siblings` and its `context`, unless the read has left them out. */
export interface Scanned extends Fetched, Keyed {
  /** A string if the key is UTF-8. */
  readonly key: Key;
  readonly deleted: boolean;
  /** The latest dot of each history. Undefined if the context was left out. */
  readonly clock: readonly string[] | undefined;
  /** A scan, a range or a query with this cursor and the same options continues after this key. */
  readonly cursor: string;
}

export interface WatchOptions {
  prefix?: Parts;
  /** `now` (default), `start` to scan the present keys first, or the cursor of a page to continue after that page. */
  start?: string | undefined;
  /** The first and the last partition to follow, both inclusive. */
  partitions?: readonly [number, number];
  /** The most changes in a page, from 1 to 1000. Default: 1000. */
  limit?: number;
  /** The milliseconds until a node returns an empty page if nothing changes, from 0 to 60000. Default: 10000. */
  wait?: number;
  /** The milliseconds of unbroken failure after which the watch throws {@link Unavailable}. Default: 5 minutes. */
  retryFor?: number;
  /** Ends the request that is waiting. The watch then throws the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** The next events of a watch. A page is empty if nothing has changed, and then still has a newer cursor. */
export interface FeedPage<C = Change> {
  readonly events: readonly (C | ScanBoundary)[];
  /** Store it once all events are processed. A watch with this `start` and the same keys continues after this page. */
  readonly cursor: string;
  /** Whether the nodes that have answered knew of no further change. */
  readonly caughtUp: boolean;
}

/** The state of a key after a write or a delete. It has no `context` once the key's tombstone is gone. */
export interface Change extends Fetched, Keyed {
  readonly type: "change";
  /** A string if the key is UTF-8. */
  readonly key: Key;
  readonly deleted: boolean;
  /** The latest dot of each history. */
  readonly clock: readonly string[];
}

/** A scan begins with `reset` and ends with `scanned`. A key that gets no change in between does not exist. */
export interface ScanBoundary {
  readonly type: "reset" | "scanned";
}

export interface BulkOptions {
  /** Returns the error of each failed key in the place of its result, and throws no {@link BulkError}. */
  returnErrors?: boolean;
}

export type BulkWriteOptions = Pick<WriteOptions, "w" | "pw" | "sloppy" | "regions" | "timeout">;

export interface Put<V = Value> extends Omit<PutOptions, keyof BulkWriteOptions> {
  key: Key;
  value: V;
}

/** A delete needs a context, so that a delayed attempt cannot delete later writes. */
export interface Delete extends Omit<WriteOptions, keyof BulkWriteOptions> {
  key: Key;
  delete: true;
  /** From a read, or from an entry of a scan, a range or a query. Undefined is refused. */
  context: string | undefined;
}

export interface GetOptions {
  r?: Quorum;
  /** How many primaries have to answer. Default: `r`. */
  pr?: Quorum;
  /** Lets fallbacks count towards the quorum, so the read may miss an acknowledged write. It means `pr: 0`. */
  sloppy?: boolean;
  /** The timeout in milliseconds. It overrides the client's timeout. */
  timeout?: number;
}

export interface WriteOptions {
  /** From an earlier read or write of this key. */
  context?: string | undefined;
  /**
   * Requires that the key was not written since `context` was read. Without a context, it must never have been written.
   */
  ifUnchanged?: boolean;
  w?: Quorum;
  /** How many primaries have to store the write. Default: `w`. */
  pw?: Quorum;
  /** Lets fallbacks count towards the quorums, so a later read may miss the write for a while. It means `pw: 0`. */
  sloppy?: boolean;
  /** How many regions must have the write durably, including the region that takes it. Default: 1. */
  regions?: number;
  /** Writes with the same one happen once. Default: a new dated id. */
  idempotencyKey?: string;
  /** The timeout in milliseconds. It overrides the client's timeout. */
  timeout?: number;
}

export interface ValueOptions {
  ttl?: Ttl;
  /** Default: `text/plain; charset=utf-8`, `application/octet-stream` or `application/json`, by the value's type. */
  contentType?: string;
  /** Names are stored in lower case. */
  metadata?: Readonly<Record<string, string>>;
}

export interface PutOptions extends WriteOptions, ValueOptions {
  /** Requires that the key has no value. */
  ifAbsent?: boolean;
  /** How the caller has compressed the value. */
  contentEncoding?: string | undefined;
}

export interface UpdateOptions extends ValueOptions {
  r?: Quorum;
  w?: Quorum;
  /** Lets fallbacks count towards the quorums of the read and of the write. */
  sloppy?: boolean;
  /** How many regions must have the write durably, including the region that takes it. Default: 1. */
  regions?: number;
  /** The timeout in milliseconds, for all reads and writes of the update together. */
  timeout?: number;
}

/** The result of a read. */
export interface Fetched {
  /** Whether the key has a value. The client always sets it. Unlike `value`, it never merges siblings. */
  readonly exists?: boolean;
  /** Empty if the key has no value. */
  readonly siblings: readonly Sibling[];
  /** A write with this context replaces exactly these siblings. Deleted keys and strict keys always have a context. */
  readonly context: string | undefined;
  /** The only value, or the merge of all siblings. Throws {@link UnresolvedSiblings} if nothing can merge them. */
  readonly value: Uint8Array | undefined;
  /** `value` as UTF-8. */
  readonly text: string | undefined;
  /**
   * `value` as JSON, or undefined if the key has no value. Each use returns the same object. An integer beyond
   * `Number.MAX_SAFE_INTEGER` is a bigint. Throws {@link NotJson}.
   */
  readonly json?: any;
}

/** One value of a key. */
export interface Sibling {
  readonly value: Uint8Array;
  /** `value` as UTF-8. Throws a TypeError if it is not. */
  readonly text: string;
  /** See {@link Fetched.json}. */
  readonly json?: any;
  readonly contentType: string;
  /** The compression that `value` still has. Undefined if it has none, or if the client has removed it. */
  readonly contentEncoding: string | undefined;
  readonly metadata: Readonly<Record<string, string>>;
  /** When the value was written, in whole seconds, by the clock of the node that took the write. */
  readonly lastModified: Date;
  readonly expiresAt: Date | undefined;
}

/** The result of a write. */
export interface Written {
  /** The context for the next write. Undefined if the key has other siblings, which have to be read first. */
  readonly context: string | undefined;
  readonly siblingCount: number;
  readonly expiresAt: Date | undefined;
}

/**
 * The base of all errors. Nothing was written, unless it is an {@link OutcomeUnknown}, {@link IncrementUnknown},
 * {@link IncrementNotReplicated} or the {@link BulkError} of a `putMany`.
 */
export class StarlingError extends Error {
  /** The position of a transaction's failed action, from 0. */
  readonly action?: number | undefined;
}
/** The request is invalid. Change it, because a retry would fail again. */
export class InvalidRequest extends StarlingError {}
/** The bucket has no index of this name. Each bucket type and each region has its own indexes. */
export class NoSuchIndex extends InvalidRequest {}
/** An index of this name has other fields. Drop that index, or choose another name. */
export class IndexExists extends InvalidRequest {}
/** Authentication failed, the user lacks a permission, or a certificate was refused. A retry would fail again. */
export class Denied extends StarlingError {}
/** The condition of a write was not met. Read the key again, and decide whether to retry. */
export class ConditionNotMet extends StarlingError {}
/** The sum of an add would pass a bound, so nothing was added. */
export class OutOfBounds extends StarlingError {}
/** A transaction with other actions has used this name. */
export class NameInUse extends StarlingError {
  /** Whether that other transaction has committed. If so, a new name could apply the same change twice. */
  readonly committed: boolean;
}
/** Another holder has the lock. Try again later. */
export class LockHeld extends StarlingError {}
/** The lock is no longer held. Stop the work that it protects. */
export class LockLost extends StarlingError {}
/** The changes after the cursor of a watch are no longer kept. Watch again with `start: "start"`. */
export class CursorExpired extends StarlingError {}
/** The key has several values. Give the bucket a `resolve` function, or call {@link Bucket.ensureOverwriting}. */
export class UnresolvedSiblings extends StarlingError {}
/** The stored value is not JSON. Read it as text or bytes. */
export class NotJson extends StarlingError {}
/** No node served the request before the deadline. Try again later. */
export class Unavailable extends StarlingError {}
/** Too few replicas answered a read, or a listing may be incomplete. Try again when more nodes are up. */
export class QuorumNotMet extends Unavailable {}
/** Too few primaries of the key are up, so nothing was stored. Try again later, or write with `sloppy`. */
export class TooFewPrimaries extends QuorumNotMet {}
/** A proxy has altered the answer to a read, or the URL is not that of a node. Fix the proxy or the URL. */
export class UnexpectedAnswer extends Unavailable {}
/** Transactions have blocked a key until the deadline. Try again later. */
export class KeyBusy extends Unavailable {}
/** Too few nodes have built the index, or its build makes no progress. The nodes keep building. */
export class IndexBuilding extends Unavailable {}
/** A write may have been applied. Repeating it with `idempotencyKey` is safe. */
export class OutcomeUnknown extends StarlingError {
  constructor(message: string, idempotencyKey: string);
  readonly idempotencyKey: string;
}
/**
 * The key no longer knows whether it has applied this write, or a restore may have undone the write. Read the
 * key, because no retry can tell.
 */
export class RequestForgotten extends OutcomeUnknown {}
/**
 * A conditional write is stored, but a concurrent write may have won. Read the key, and resolve its siblings.
 *
 * This is not a {@link ConditionNotMet}, because repeating an `update` could apply its change twice.
 */
export class ConcurrentWrite extends OutcomeUnknown {}
/**
 * The write is durable in its own region, but too few other regions have confirmed it.
 *
 * To wait again, repeat the write with its `idempotencyKey`. A repeated `update` would apply its change twice.
 */
export class RegionsNotMet extends OutcomeUnknown {}
/**
 * An update with an increment was applied once or not at all. Repeating it may count the increment twice.
 *
 * This is not an {@link OutcomeUnknown}, so that code which repeats those writes does not repeat an increment.
 */
export class IncrementUnknown extends StarlingError {}
/** An increment has counted in its own region, but too few other regions have confirmed it. Do not repeat it. */
export class IncrementNotReplicated extends StarlingError {}
/**
 * Some keys of a `getMany` or a `putMany` have failed. The others may have succeeded, so retry only the failed.
 *
 * This is not an {@link Unavailable}, so that code which repeats those calls does not repeat the successful writes.
 */
export class BulkError<T = Fetched | Written> extends StarlingError {
  constructor(message: string, results: (T | StarlingError)[]);
  /** The result or the error of each key, in order. */
  readonly results: (T | StarlingError)[];
}
