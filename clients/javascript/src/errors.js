// The errors differ in what the caller can do next; index.d.ts says what. No message contains a value or a secret.

export class StarlingError extends Error {
  name = "StarlingError";
  /** @type {number | undefined} */
  action;
}

export class InvalidRequest extends StarlingError {
  name = "InvalidRequest";
}

export class NoSuchIndex extends InvalidRequest {
  name = "NoSuchIndex";
}

export class IndexExists extends InvalidRequest {
  name = "IndexExists";
}

export class Denied extends StarlingError {
  name = "Denied";
}

export class ConditionNotMet extends StarlingError {
  name = "ConditionNotMet";
}

export class OutOfBounds extends StarlingError {
  name = "OutOfBounds";
}

export class NameInUse extends StarlingError {
  name = "NameInUse";
}

export class LockHeld extends StarlingError {
  name = "LockHeld";
}

export class LockLost extends StarlingError {
  name = "LockLost";
}

export class CursorExpired extends StarlingError {
  name = "CursorExpired";
}

export class UnresolvedSiblings extends StarlingError {
  name = "UnresolvedSiblings";
}

export class NotJson extends StarlingError {
  name = "NotJson";
}

export class Unavailable extends StarlingError {
  name = "Unavailable";
}

export class QuorumNotMet extends Unavailable {
  name = "QuorumNotMet";
}

export class TooFewPrimaries extends QuorumNotMet {
  name = "TooFewPrimaries";
}

export class UnexpectedAnswer extends Unavailable {
  name = "UnexpectedAnswer";
}

export class KeyBusy extends Unavailable {
  name = "KeyBusy";
}

export class IndexBuilding extends Unavailable {
  name = "IndexBuilding";
}

export class OutcomeUnknown extends StarlingError {
  name = "OutcomeUnknown";

  constructor(message, idempotencyKey) {
    super(message);
    this.idempotencyKey = idempotencyKey;
  }
}

export class RequestForgotten extends OutcomeUnknown {
  name = "RequestForgotten";
}

export class ConcurrentWrite extends OutcomeUnknown {
  name = "ConcurrentWrite";
}

export class RegionsNotMet extends OutcomeUnknown {
  name = "RegionsNotMet";
}

export class IncrementUnknown extends StarlingError {
  name = "IncrementUnknown";
}

export class IncrementNotReplicated extends StarlingError {
  name = "IncrementNotReplicated";
}

export class BulkError extends StarlingError {
  name = "BulkError";

  /**
   * @param {string} message
   * @param {object[]} results
   * @param {ErrorOptions} [options]
   */
  constructor(message, results, options) {
    super(message, options);
    // The results are not enumerable, because a log of the error would show their values.
    Object.defineProperty(this, "results", { value: results });
  }
}
