// The member `execution` of `/api/v1/explain`. All times are seconds.

export interface Execution {
  seconds: number;
  steps: number;
  reusedSteps: number;
  /** Why no step came from the result cache. */
  cacheReason: string | null;
  /** The share of samples for which skeletons stood, from 0 to 1. */
  skeletonShare?: number;
  skeletonReason?: string | null;
  slices: Slice[];
}

export interface Slice {
  start: number;
  end: number;
  steps: number;
  tasks: Task[];
}

export interface Task {
  selector: string;
  /** Null: the querier ran it, for `reason`. */
  node: string | null;
  reason: string | null;
  groups: number[];
  blocks: string[];
  partitions: number | null;
  series: number;
  seconds: number;
  cpuSeconds: number | null;
  bucketBytes: number | null;
  /** From the page cache of a store. */
  cacheBytes: number | null;
  networkBytes: number | null;
}
