// Times that two threads share, in whole milliseconds.
export type Cells = BigInt64Array<SharedArrayBuffer>;

// The cells of a lease.
export const HOLDER = 0; // The holder's deadline, or -1 after the lease.
export const THREAD = 1; // The deadline that the standby thread has obtained.
export const OVERDUE = 2; // When maxHold ends the lease.

export const cellsOf = (count: number): Cells => new BigInt64Array(new SharedArrayBuffer(8 * count));
export const load = (cells: Cells, index: number): number => Number(Atomics.load(cells, index));

export function store(cells: Cells, index: number, time: number): void {
  Atomics.store(cells, index, BigInt(Math.floor(Math.min(time, Number.MAX_SAFE_INTEGER))));
}
