import type { ComponentChildren } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { formatInteger } from '../format/number';
import { useOpenRow } from './open-row';
import { rowTop, useVisibleRows, type RowLayout } from './visible-rows';

export interface Column<T> {
  id: string;
  head: ComponentChildren;
  /** A track of a CSS grid, such as `minmax(80px, 2fr)`. */
  width: string;
  cell: (row: T) => ComponentChildren;
  alignRight?: boolean;
  sortable?: boolean;
}

export interface Sort {
  by: string;
  descending: boolean;
}

interface RowsProps<T> {
  /** What a screen reader calls the table. */
  name: string;
  rows: T[];
  columns: Column<T>[];
  keyOf: (row: T) => string;
  /** What opens below a row. */
  detail?: (row: T) => ComponentChildren;
  /** The parameter of the address that keeps the open row. */
  parameter?: string;
  /** What a click on a row does in place of opening it. */
  onActivate?: (row: T) => void;
  /** The space bar on a row. */
  onSelect?: (row: T) => void;
  onHover?: (row: T | undefined) => void;
  isHighlighted?: (row: T) => boolean;
  sort?: Sort;
  onSort?: (columnId: string) => void;
  /** How many rows are there before "Show all". */
  initialCount?: number;
  /** What the rows are, for "Show all 3,000 targets". */
  unit?: string;
}

const ROW_HEIGHT = 30;
const ROW_HEIGHT_TOUCH = 44;
const touch = matchMedia('(pointer: coarse), (max-width: 700px)');

/** "Show all" for a handful of rows would be silly. */
const SPARE_ROWS = 5;

const KEY_STEPS: Record<string, number> = {
  ArrowDown: 1,
  ArrowUp: -1,
  PageDown: 15,
  PageUp: -15,
  Home: -Infinity,
  End: Infinity,
};

/**
 * A table of any length, in which only the rows on the screen exist. One row at a time can be open. With the table in
 * focus, arrow keys move, Enter opens and Space selects.
 */
export function Rows<T>(props: RowsProps<T>) {
  const { columns, keyOf, detail, initialCount = 200 } = props;
  const id = useId();
  const body = useRef<HTMLDivElement>(null);
  const [showsAll, setShowsAll] = useState(false);
  const [openIndex, open] = useOpenRow(props.rows, keyOf, props.parameter);
  const [active, setActive] = useState(-1);
  const [detailHeight, setDetailHeight] = useState(0);

  const isWhole = showsAll || openIndex >= initialCount || props.rows.length <= initialCount + SPARE_ROWS;
  const rows = isWhole ? props.rows : props.rows.slice(0, initialCount);
  const layout: RowLayout = {
    rowCount: rows.length,
    rowHeight: touch.matches ? ROW_HEIGHT_TOUCH : ROW_HEIGHT,
    openIndex,
    detailHeight,
  };
  const [first, end] = useVisibleRows(body, layout);
  const grid = { gridTemplateColumns: columns.map((column) => column.width).join(' ') };

  // A row that the address has opened may be far down.
  useLayoutEffect(() => {
    const y = body.current!.getBoundingClientRect().top + rowTop(openIndex, layout);
    if (openIndex >= 0 && y > innerHeight) scrollBy(0, y - innerHeight / 3);
  }, []);

  const activate = (row: T) => {
    if (isWhole) setShowsAll(true);
    if (props.onActivate) props.onActivate(row);
    else if (detail) open(row === rows[openIndex] ? undefined : row);
  };
  const moveTo = (index: number) => {
    setActive(index);
    props.onHover?.(rows[index]);
    scrollIntoView(body.current!.getBoundingClientRect().top + rowTop(index, layout));
  };
  const handleKey = (event: KeyboardEvent) => {
    if (event.target !== event.currentTarget) return;
    const step = KEY_STEPS[event.key];
    if (step && rows.length) moveTo(Math.min(rows.length - 1, Math.max(0, active + step)));
    else if (event.key === 'Enter' && rows[active]) activate(rows[active]);
    else if (event.key === ' ' && rows[active] && props.onSelect) props.onSelect(rows[active]);
    else if (event.key === 'Escape' && openIndex >= 0) open(undefined);
    else return;
    event.preventDefault();
  };

  return (
    <div class="rows">
      <div
        class="grid"
        role={detail ? 'treegrid' : 'grid'}
        tabIndex={0}
        aria-label={props.name}
        aria-rowcount={props.rows.length + 1}
        aria-activedescendant={active >= first && active < end ? `${id}-${active}` : undefined}
        onKeyDown={handleKey}
        onBlur={() => setActive(-1)}
      >
        <div class="row head" role="row" style={grid}>
          {columns.map((column) => (
            <ColumnHead key={column.id} column={column} sort={props.sort} onSort={props.onSort} />
          ))}
        </div>
        <div
          class="body"
          role="rowgroup"
          ref={body}
          style={{ height: `${rowTop(rows.length, layout)}px` }}
          onMouseLeave={() => props.onHover?.(undefined)}
        >
          <div role="presentation" style={{ transform: `translateY(${rowTop(first, layout)}px)` }}>
            {rows.slice(first, end).map((row, offset) => {
              const index = first + offset;
              const isOpen = index === layout.openIndex;
              return (
                <>
                  <DataRow
                    key={keyOf(row)}
                    id={`${id}-${index}`}
                    index={index}
                    row={row}
                    columns={columns}
                    style={{ ...grid, height: `${layout.rowHeight}px` }}
                    isActive={index === active}
                    isHighlighted={props.isHighlighted?.(row) ?? false}
                    isExpanded={detail && isOpen}
                    onActivate={detail || props.onActivate ? () => activate(row) : undefined}
                    onHover={() => props.onHover?.(row)}
                  />
                  {isOpen && (
                    <Detail key={`${keyOf(row)} detail`} onHeight={setDetailHeight}>
                      {detail!(row)}
                    </Detail>
                  )}
                </>
              );
            })}
          </div>
        </div>
      </div>
      {!isWhole && (
        <button class="more" onClick={() => setShowsAll(true)}>
          Show all {formatInteger(props.rows.length)} {props.unit ?? 'rows'}
        </button>
      )}
    </div>
  );
}

interface ColumnHeadProps<T> {
  column: Column<T>;
  sort?: Sort;
  onSort?: (columnId: string) => void;
}

function ColumnHead<T>({ column, sort, onSort }: ColumnHeadProps<T>) {
  const isSorted = sort?.by === column.id;
  const direction = isSorted ? (sort.descending ? 'descending' : 'ascending') : undefined;
  return (
    <span role="columnheader" class={column.alignRight ? 'right' : undefined} aria-sort={direction}>
      {column.sortable && onSort ? (
        <button onClick={() => onSort(column.id)}>
          {column.head}
          {isSorted && <i class="arrow">{sort.descending ? '↓' : '↑'}</i>}
        </button>
      ) : (
        column.head
      )}
    </span>
  );
}

interface DataRowProps<T> {
  id: string;
  index: number;
  row: T;
  columns: Column<T>[];
  style: Record<string, string>;
  /** The one that the keyboard is at. */
  isActive: boolean;
  isHighlighted: boolean;
  /** Undefined: it does not open. */
  isExpanded?: boolean;
  onActivate?: () => void;
  onHover: () => void;
}

function DataRow<T>(props: DataRowProps<T>) {
  const { row, columns, isActive, isHighlighted, isExpanded, onActivate } = props;
  const classes = [
    'row',
    onActivate && 'opens',
    isActive && 'active',
    isExpanded && 'open',
    isHighlighted && 'highlighted',
  ];
  return (
    <div
      id={props.id}
      class={classes.filter(Boolean).join(' ')}
      role="row"
      aria-rowindex={props.index + 2}
      aria-expanded={isExpanded}
      style={props.style}
      onMouseEnter={props.onHover}
      onClick={(event) => isMeantForRow(event) && onActivate?.()}
    >
      {columns.map((column) => (
        <span key={column.id} role="gridcell" class={column.alignRight ? 'right' : undefined}>
          {column.cell(row)}
        </span>
      ))}
    </div>
  );
}

function Detail({ children, onHeight }: { children: ComponentChildren; onHeight: (height: number) => void }) {
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => onHeight(entry.borderBoxSize[0].blockSize));
    observer.observe(box.current!);
    return () => observer.disconnect();
  }, []);
  return (
    <div class="detail" role="row" ref={box}>
      <div role="gridcell">{children}</div>
    </div>
  );
}

/** A click on a link or a button in a row, or one that ends a selection of text, does not open the row. */
function isMeantForRow(event: MouseEvent): boolean {
  return !(event.target as Element).closest('a, button, label') && !getSelection()?.toString();
}

/** Keeps a row that stands at `y` on the screen clear of what sticks to the top and the bottom. */
function scrollIntoView(y: number): void {
  const top = 120;
  const bottom = innerHeight - 100;
  if (y < top) scrollBy(0, y - top);
  else if (y > bottom) scrollBy(0, y - bottom);
}
