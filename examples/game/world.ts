// The rules of movement. They know nothing of Baton.

export interface Point {
  x: number
  y: number
}

/** A player's position, and the direction in which it moves. */
export interface Body extends Point {
  dx: number
  dy: number
}

const size = 600,
  speed = 8,
  reach = 24

const clamp = (n: number) => Math.min(Math.max(n, 0), size)

export const randomPoint = (): Point => ({ x: Math.round(Math.random() * size), y: Math.round(Math.random() * size) })

export const newBody = (): Body => ({ x: size / 2, y: size / 2, dx: 0, dy: 0 })

export function move(body: Body): void {
  body.x = clamp(body.x + speed * body.dx)
  body.y = clamp(body.y + speed * body.dy)
}

export const touches = (a: Point, b: Point): boolean => Math.hypot(a.x - b.x, a.y - b.y) <= reach
