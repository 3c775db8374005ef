package brand

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

const (
	black = "#000000"
	white = "#ffffff"

	// textContrast is what WCAG requires of ordinary text at level AA.
	textContrast = 4.5
)

var (
	validColor = lazyregexp.New(`^#[[:xdigit:]]{6}$`)
	shortColor = lazyregexp.New(`^#[[:xdigit:]]{3}$`)
)

// TextColor returns black or white, whichever has the higher WCAG contrast ratio with Color. Without a color, it is white.
func (b Brand) TextColor() string {
	color := fullColor(b.Color)
	if !validColor.MatchString(color) {
		return white
	}

	if contrast(color, black) > contrast(color, white) {
		return black
	}
	return white
}

// ReadableOn returns Color, darkened or lightened until text in it is readable on the background. Both must have six digits.
func (b Brand) ReadableOn(background string) string {
	const steps = 50

	extreme := Brand{Color: background}.TextColor()
	for i := range steps {
		if color := mix(b.Color, extreme, float64(i)/steps); contrast(color, background) >= textContrast {
			return color
		}
	}
	return extreme
}

// fullColor turns #f60, f60 and ff6600 into #ff6600, because HTML's bgcolor needs that form in some mail clients.
func fullColor(color string) string {
	if color == "" {
		return ""
	}

	c := "#" + strings.TrimPrefix(color, "#")
	if shortColor.MatchString(c) {
		return string([]byte{'#', c[1], c[1], c[2], c[2], c[3], c[3]})
	}
	return c
}

// channels returns the red, green and blue of a valid color, from 0 to 255.
func channels(color string) (rgb [3]float64) {
	for i := range rgb {
		n, _ := strconv.ParseUint(color[1+2*i:3+2*i], 16, 8)
		rgb[i] = float64(n)
	}
	return rgb
}

// mix moves a color towards another by a share from 0 to 1.
func mix(color, other string, share float64) string {
	mixed := "#"
	target := channels(other)
	for i, c := range channels(color) {
		mixed += fmt.Sprintf("%02x", int(math.Round(c+share*(target[i]-c))))
	}
	return mixed
}

// contrast returns the WCAG contrast ratio, from 1 to 21.
func contrast(a, b string) float64 {
	ratio := (luminance(a) + 0.05) / (luminance(b) + 0.05)
	return max(ratio, 1/ratio)
}

func luminance(color string) float64 {
	rgb := channels(color)
	return 0.2126*linear(rgb[0]) + 0.7152*linear(rgb[1]) + 0.0722*linear(rgb[2])
}

// linear converts a channel of sRGB to an intensity from 0 to 1.
func linear(channel float64) float64 {
	c := channel / 255
	if c <= 0.04045 {
		return c / 12.92
	}
	return math.Pow((c+0.055)/1.055, 2.4)
}
